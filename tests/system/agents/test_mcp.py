"""Agents work over MCP, asked once beside a service that has just started, and set up as the guide says."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

import tessera
from tests.service.running import Running, serving
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Script, park, split, work

ONCE = {
    "claude": ("claude", "--allowedTools", "mcp__tessera", "-p"),
    "codex": ("codex", "exec", "--skip-git-repo-check"),
}


class PageActions:
    """A new service, and an agent that has its tools."""

    def __init__(self, service: Running, home: Home, model: Model, program: str) -> None:
        self.service, self.home, self.model, self.program = service, home, model, program
        self.queue = service.queue("review")
        self.key = service.key(name=program, queues=[self.queue])
        url = f"http://127.0.0.1:{service.port}"
        home.run("tessera", "mcp", "install", program, "--store", url, "--yes")

    def ask(self, script: Script) -> str:
        """Ask the agent once; what it said in the end."""
        self.model.script = script
        said = self.home.run(*ONCE[self.program], f"Work on the queue {self.queue}.", TESSERA_KEY=self.key)
        return said.strip().splitlines()[-1]

    def outputs(self, tasks: list[str]) -> list[Any]:
        """What was submitted for each task."""
        with tessera.open(str(self.service.store)) as store:
            return [result.output for task in tasks for result in store.results(task)]


@pytest.fixture
def desk(home: Home, model: Model, tmp_path: Path) -> Iterator[Callable[[str], PageActions]]:
    """Starts a service for the agent program of that name."""
    with ExitStack() as stack:
        yield lambda program: PageActions(stack.enter_context(serving(tmp_path)), home, model, program)


@pytest.mark.parametrize("program", ONCE)
def test_a_queue_is_worked_off(desk: Callable[[str], PageActions], program: str) -> None:
    """The agent finds the tools and works until no task is left."""
    here = desk(program)
    briefs = [{"number": number} for number in range(6)]
    tasks = [here.service.enqueue(here.queue, brief=brief) for brief in briefs]
    assert here.ask(work(here.queue)) == "Nothing is left."
    assert [output["brief"] for output in here.outputs(tasks)] == briefs


@pytest.mark.parametrize("program", ONCE)
def test_a_task_is_split_and_merged(desk: Callable[[str], PageActions], program: str) -> None:
    """The agent splits a task, works on its parts, and gets it back with what came of them."""
    here = desk(program)
    task = here.service.enqueue(here.queue)
    briefs = [{"part": 1}, {"part": 2}]
    assert here.ask(split(here.queue, briefs)) == "Nothing is left."
    (merged,) = here.outputs([task])
    assert [part["brief"] for part in merged["parts"]] == briefs


@pytest.mark.parametrize("program", ONCE)
def test_a_question_is_answered(desk: Callable[[str], PageActions], program: str) -> None:
    """The agent leaves a task with a question, and goes on with it once there is an answer."""
    here = desk(program)
    task = here.service.enqueue(here.queue)
    here.ask(park(here.queue, "Which colour?"))
    assert (
        here.service.post("/v1/tasks/resume", {"task_id": task, "input": {"colour": "green"}}).status == 200
    )
    assert here.ask(work(here.queue)) == "Nothing is left."
    assert [output["answers"] for output in here.outputs([task])] == [[{"colour": "green"}]]
