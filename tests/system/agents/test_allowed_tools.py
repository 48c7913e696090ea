"""After a set-up with `allows_tools`, plain agent programs delegate without a dialog or a look-up."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.support import allowed_set_up
from tests.system.agents.homes import ROOT, Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import call
from tests.system.agents.terminals import Terminal

PROGRAMS = ["claude", "codex", "opencode"]


@pytest.fixture(scope="module")
def home(shared_model: Model) -> Iterator[Home]:
    with closing(Home(shared_model, default_codex=True)) as home:
        home.run("git", "-c", "user.name=a", "-c", "user.email=a@b.org", "commit", "--allow-empty", "-m", "a")
        home.run("git", "worktree", "add", "../wt")
        (home.project / "src").mkdir()
        home.run("python", "-m", allowed_set_up.__name__, *PROGRAMS, PYTHONPATH=str(ROOT))
        yield home


@pytest.mark.parametrize(
    "directory", [pytest.param(name, marks=pytest.mark.slow) for name in (".", "src")] + ["../wt"]
)
@pytest.mark.parametrize("program", PROGRAMS)
def test_the_first_request_delegates(home: Home, model: Model, program: str, directory: str) -> None:
    prompt = f"Delegate from {program} in {directory} now"
    model.script = call("delegate", text=prompt, to="nobody")
    with closing(Terminal(home)) as terminal:
        terminal.enter(f"cd {directory}; {program}")
        terminal.until_ready(program)
        if program == "claude":  # in a terminal, it does not wait for servers
            terminal.wait(lambda: "-claude-" in home.run("tessera", "status"), "the server to start")
        terminal.enter(prompt)
        terminal.until("Delegated as")
        terminal.kill()

    assert len(model.conversation(prompt)) == 2


def test_codex_waits_for_a_slow_server(home: Home, model: Model) -> None:
    model.script = call("status")
    slow = '["-c", "sleep 3; exec tessera mcp stdio --queue jobs"]'
    overrides = ["-c", 'mcp_servers.tessera.command="sh"', "-c", f"mcp_servers.tessera.args={slow}"]
    home.run("codex", "exec", *overrides, "Start slowly.")

    assert "mcp__tessera__status" in model.conversation("Start slowly.")[0].tools
