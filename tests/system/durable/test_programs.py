"""The same program runs unchanged on a file, over HTTP with an ordinary key, and on PostgreSQL."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.support.platforms import simulating
from tests.support.waiting import until
from tests.system.durable.conftest import EVERYWHERE_IF_LONG, Deployment

pytestmark = [pytest.mark.usefixtures("new_interpreters"), pytest.mark.costly]


HERE = Path(__file__).parent
EXAMPLE = HERE.parents[2] / "examples" / "durable_pipeline.py"
GUIDE = HERE.parents[2] / "docs/guides/waits.md"
# What a worker rightly logs if it or its store is paused.
DELAY_WARNING = re.compile("has blocked the event loop|could not submit task|No worker has taken task")
Start = Callable[..., subprocess.Popen[str]]


@pytest.fixture
def platform() -> dict[str, str]:
    """The variables that simulate another platform. None, unless a test overrides this."""
    return {}


@pytest.fixture
def start(deployment: Deployment, tmp_path: Path, platform: dict[str, str]) -> Iterator[Start]:
    """A function that starts Python with the deployment's store. An admin has set up the service."""
    if deployment.key:
        deployment.owner.define_queue("docs", max_crashes=4)
        for resource in ("provider:llm", "provider:fake"):
            deployment.owner.define_shared_limit(resource, at_once=4, per_minute=120)
    env = os.environ | deployment.environment | {"PYTHONPATH": f"{EXAMPLE.parent}{os.pathsep}{HERE}"}
    env |= platform
    with ExitStack() as stack:

        def start(*arguments: Any) -> subprocess.Popen[str]:
            command, pipe = [sys.executable, "-W", "error", *arguments], subprocess.PIPE
            process = subprocess.Popen(command, cwd=tmp_path, env=env, text=True, stdout=pipe, stderr=pipe)
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        yield start


def approve(deployment: Deployment, answer: Any, *processes: subprocess.Popen[str], count: int = 10) -> None:
    """Wait for the question, check that no attempt has failed, and answer."""
    owner = deployment.owner

    def is_parked() -> bool:
        for process in processes:
            assert process.poll() is None, process.communicate()
        return any(task.wait_reason == "input" for task in owner.tasks(state="waiting").tasks)

    until(is_parked)
    assert owner.task("report-1").park_reason == f"Publish {count} summaries?"
    assert {task.failures for task in owner.tasks().tasks} == {0}
    owner.resume("report-1", answer)


def check_program(path: Path, deployment: Deployment, start: Start, summaries: list[str]) -> None:
    """Check that a program has at most 25 lines, and prints its summaries in order and one notice."""
    assert sum(bool(line.strip()) for line in path.read_text().splitlines()) <= 25
    program = start(EXAMPLE.with_name("offline_model.py"), sys.executable, "-W", "error", path)

    assert program.stderr is not None
    lines = (line for line in program.stderr if not DELAY_WARNING.search(line))
    started, notice = next(lines), next(lines)
    assert started.startswith("worker "), started + notice
    assert re.match(r"task report-1 is waiting for an answer.*: tessera answer q_\w+ true", notice)
    approve(deployment, True, program, count=len(summaries))

    assert list(lines) == []
    assert (program.wait(), program.stdout.read().splitlines()[-1]) == (0, f"[{', '.join(summaries)}]")


@pytest.mark.external
def test_the_guide(deployment: Deployment, start: Start, tmp_path: Path) -> None:
    """The guide's program runs as it is printed."""
    (source,) = re.findall(r"^# pipeline\.py\n(.*?)^```", GUIDE.read_text(), re.MULTILINE | re.DOTALL)
    (tmp_path / "pipeline.py").write_text(source)

    tickets = ["I was charged twice for my March invoice.", "Exports of over 10,000 rows time out."]
    summaries = [f"'You said: Summarise in five words: {ticket}'" for ticket in tickets]

    check_program(tmp_path / "pipeline.py", deployment, start, summaries)

    assert deployment.owner.costs().total_usd > 0


@pytest.mark.external
@pytest.mark.parametrize("deployment", ["file"], indirect=True)
@pytest.mark.parametrize("platform", [simulating("darwin")], ids=["macos"])
def test_the_guide_on_macos(deployment: Deployment, start: Start, tmp_path: Path) -> None:
    """The guide's program also runs with the macOS code paths forced."""
    test_the_guide(deployment, start, tmp_path)


@pytest.mark.parametrize("deployment", EVERYWHERE_IF_LONG, indirect=True)
def test_the_example(deployment: Deployment, start: Start) -> None:
    """Each model call is paid for once, although the provider's rate limit interrupts a task."""
    summaries = [f"Doc(id={n}, text='shorten(extract(document {n}))')" for n in range(10)]
    check_program(EXAMPLE, deployment, start, summaries)

    assert deployment.owner.costs().total_usd == pytest.approx(20 * 0.002)


@pytest.mark.parametrize("deployment", EVERYWHERE_IF_LONG, indirect=True)
def test_context_last_with_a_separate_worker(deployment: Deployment, start: Start) -> None:
    """`tessera work` runs the tasks that another process enqueues."""
    worker, program = start("-m", "tessera", "work", "context_last:app"), start(HERE / "context_last.py")

    approve(deployment, {"publish": True}, worker, program)

    assert program.communicate(timeout=60)[0] == "{'published': True, 'count': 10}\n"
    worker.terminate()
    assert worker.wait(60) == 0
