"""One-shot agent runs that work on a new service over MCP, set up as in the guide."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

import tessera
from tests.server.running import RunningService, serving
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Script, park, split, work

pytestmark = pytest.mark.slow

ONE_SHOT = {
    "claude": ("claude", "--allowedTools", "mcp__tessera", "-p"),
    "codex": ("codex", "exec", "--skip-git-repo-check"),
}


class McpAgent:
    """An agent program with the MCP tools of a new service installed."""

    def __init__(self, service: RunningService, home: Home, model: Model, program: str) -> None:
        self.service = service
        self.home = home
        self.model = model
        self.program = program
        self.queue = service.queue("review")
        self.key = service.key(name=program, queues=[self.queue])
        url = f"http://127.0.0.1:{service.port}"
        home.run("tessera", "mcp", "install", program, "--store", url, "--yes")

    def prompt(self, script: Script) -> str:
        """Run the agent once with `script` and return the last line of its output."""
        self.model.script = script
        stdout = self.home.run(
            *ONE_SHOT[self.program], f"Work on the queue {self.queue}.", TESSERA_KEY=self.key
        )
        return stdout.strip().splitlines()[-1]

    def outputs(self, tasks: list[str]) -> list[Any]:
        """Return the outputs submitted for the tasks."""
        with tessera.open(str(self.service.store)) as store:
            return [result.output for task in tasks for result in store.results(task)]


@pytest.fixture
def make_agent(home: Home, model: Model, tmp_path: Path) -> Iterator[Callable[[str], McpAgent]]:
    """A factory that starts a service and installs its tools for the named agent program."""
    with ExitStack() as stack:
        yield lambda program: McpAgent(stack.enter_context(serving(tmp_path)), home, model, program)


@pytest.mark.parametrize("program", ONE_SHOT)
def test_an_agent_drains_a_queue(make_agent: Callable[[str], McpAgent], program: str) -> None:
    """The agent finds the tools and works until no task is left."""
    agent = make_agent(program)
    briefs = [{"number": number} for number in range(6)]
    tasks = [agent.service.enqueue(agent.queue, brief=brief) for brief in briefs]
    assert agent.prompt(work(agent.queue)) == "Nothing is left."
    assert [output["brief"] for output in agent.outputs(tasks)] == briefs


@pytest.mark.parametrize("program", ONE_SHOT)
def test_a_task_is_split_and_merged(make_agent: Callable[[str], McpAgent], program: str) -> None:
    """The agent splits a task, completes the children, and then receives the parent with their outputs."""
    agent = make_agent(program)
    task = agent.service.enqueue(agent.queue)
    briefs = [{"part": 1}, {"part": 2}]
    assert agent.prompt(split(agent.queue, briefs)) == "Nothing is left."
    (merged,) = agent.outputs([task])
    assert [part["brief"] for part in merged["parts"]] == briefs


@pytest.mark.parametrize("program", ONE_SHOT)
def test_a_question_is_answered(make_agent: Callable[[str], McpAgent], program: str) -> None:
    """The agent parks a task with a question and continues it after the answer."""
    agent = make_agent(program)
    task = agent.service.enqueue(agent.queue)
    agent.prompt(park(agent.queue, "Which colour?"))
    assert (
        agent.service.post("/v1/tasks/resume", {"task_id": task, "input": {"colour": "green"}}).status == 200
    )
    assert agent.prompt(work(agent.queue)) == "Nothing is left."
    assert [output["answers"] for output in agent.outputs([task])] == [[{"colour": "green"}]]
