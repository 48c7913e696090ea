"""Which processes count as an agent that the wake service may prompt."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import psutil
import pytest

from tessera.repository import config
from tessera.repository.sandbox.landlock import Landlock
from tessera.repository.sandbox.policy import Mode, Policy
from tessera.wake.sessions import running_programs
from tessera.wake.terminals import foreground
from tessera.wake.terminals.foreground import all_processes
from tests.wake.conftest import until
from tests.wake.process_stand_ins import command

pytestmark = pytest.mark.external


Start = Callable[..., "subprocess.Popen[str]"]
AGENT = command("agent")
SERVICE = command("service")
ARE_TESTS_RESTRICTED = "NoNewPrivs:\t1" in Path("/proc/self/status").read_text()  # as in some containers


@pytest.fixture
def start() -> Iterator[Start]:
    """Start processes, and end them after the test by closing their input."""
    with ExitStack() as stack:

        def start(words: list[str], **options: Any) -> subprocess.Popen[str]:
            pipes: Any = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            return stack.enter_context(subprocess.Popen(words, text=True, **pipes, **options))

        yield start


def flagged(words: list[str]) -> list[str]:
    return command("flag", *words)


def in_landlock(words: list[str]) -> list[str]:
    backend = Landlock(config.Sandbox(), print)
    root = Path("/")
    policy = Policy(root, root, paths={root: Mode.READ}, links={}, hosts=None)
    return list(backend.confine(policy, words, {}).argv)


def output_of(process: subprocess.Popen[str], request: object = None) -> Any:
    """Send a stand-in the `request`, if any, and return its next output."""
    assert process.stdin is not None
    assert process.stdout is not None
    if request is not None:
        print(json.dumps(request), file=process.stdin, flush=True)
    return json.loads(process.stdout.readline())


@pytest.mark.parametrize(
    ("program", "file", "first_argument", "is_found"),
    [
        ("opencode", "opencode.exe", "/npm/opencode-ai/bin/opencode.exe", True),
        ("claude", "2.1.358", "claude", True),
        ("codex", "codex-aarch64-apple-darwin", "/usr/local/bin/codex", True),
        ("codex", "codex-x86_64-unknown-linux-musl", "./codex-x86_64-unknown-linux-musl", True),
        ("codex", "codex", "", True),
        ("codex", "codex-linux-sandbox", "codex-linux-sandbox", False),
        ("claude", "claude-monitor", "/opt/claude/claude-monitor", False),
    ],
)
def test_an_agent_is_recognized_under_any_of_its_names(
    start: Start, tmp_path: Path, program: str, file: str, first_argument: str, is_found: bool
) -> None:
    executable = shutil.copy("/bin/sh", tmp_path / file)
    process = start([first_argument, "-c", "echo 0; read line"], executable=executable)
    output_of(process)
    assert (psutil.Process(process.pid) in running_programs.processes(program)) == is_found
    assert foreground._is_agent(all_processes()[process.pid]) == is_found


@pytest.mark.costly
@pytest.mark.parametrize("service", [SERVICE, flagged(SERVICE)], ids=["plain", "as under systemd"])
def test_a_service_excludes_restricted_agents(start: Start, service: list[str]) -> None:
    plain, restricted, sandboxed = (
        output_of(start(agent)) for agent in (AGENT, flagged(AGENT), in_landlock(AGENT))
    )
    expected = {plain, restricted} if ARE_TESTS_RESTRICTED else {plain}
    assert {plain, restricted, sandboxed}.intersection(output_of(start(service))) == expected


@pytest.mark.costly
def test_where_everything_is_restricted_only_sandboxed_agents_are_excluded(start: Start) -> None:
    container = start(flagged(command("parent")))
    plain, filtered, sandboxed = (
        output_of(container, agent) for agent in (AGENT, command("filter", *AGENT), in_landlock(AGENT))
    )
    assert {plain, filtered, sandboxed}.intersection(output_of(container, SERVICE)) == {plain}


@pytest.mark.costly
def test_a_sandbox_is_recognized_even_if_the_service_has_as_many_filters(start: Start) -> None:
    container = start(flagged(command("parent")))
    plain, sandboxed = (output_of(container, agent) for agent in (AGENT, in_landlock(AGENT)))
    assert {plain, sandboxed}.intersection(output_of(container, command("filter", *SERVICE))) == {plain}


def test_a_service_that_outlives_its_starter_still_finds_the_agents_around_it(start: Start) -> None:
    """The shell stands for an MCP server that started the service, and then ends."""
    container = start(flagged(command("parent")))
    agent = output_of(container, AGENT)
    starter = ["/bin/sh", "-c", 'exec 3<&0; "$@" <&3 & wait', "sh", *SERVICE]
    assert agent in output_of(container, starter)
    shell = next(child for child in psutil.Process(container.pid).children() if child.pid != agent)
    (service,) = shell.children()
    shell.kill()
    until(lambda: service.ppid() != shell.pid, "the service to be orphaned")
    Path(f"/proc/{service.pid}/fd/0").write_text("\n")
    assert agent in output_of(container)


def test_agents_need_no_common_ancestor_if_init_is_restricted(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That is how `docker exec` starts processes in a container with `no-new-privileges`."""
    agent = psutil.Process(output_of(start(flagged(AGENT))))
    monkeypatch.setattr(running_programs, "_restricted_lineage", frozenset)
    monkeypatch.setattr(running_programs, "_is_restricted", {os.getpid(), agent.pid}.__contains__)
    assert running_programs.is_confined(agent)
    monkeypatch.setattr(running_programs, "_is_restricted", {1, os.getpid(), agent.pid}.__contains__)
    assert not running_programs.is_confined(agent)
