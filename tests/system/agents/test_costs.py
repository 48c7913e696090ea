"""A task's budget stops the real programs in the middle of a turn, and a person can look at what they did."""

from __future__ import annotations

from collections.abc import Callable

import pytest

import tessera
from tessera.swarm.repository import Repository
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Say, Steps
from tests.system.agents.terminals import Terminal

REQUEST_USD = 0.00014  # what Claude Code reckons for the scripted model's 15 tokens


@pytest.mark.parametrize(
    ("program", "step", "bound", "shown"),
    [
        ("claude", Call("Bash", {"command": "true"}), "--task-usd=0.0008", "0.0008 USD"),
        ("codex", Call("exec_command", {"cmd": "sleep 0.1"}), "--task-tokens=100", "100 tokens"),
    ],
    ids=["claude", "codex"],
)
def test_a_turn_without_an_end(
    home: Home,
    model: Model,
    terminal: Callable[..., Terminal],
    program: str,
    step: Call,
    bound: str,
    shown: str,
) -> None:
    """After a yes the same conversation may use as much again, and each request is counted once."""

    def endless() -> Steps:
        while True:
            yield step

    def short() -> Steps:
        yield step
        yield Say("Finished.")

    Repository(home.project, begin=True)
    work = (
        "tessera",
        "work",
        program,
        "--worker",
        "w",
        "--agent",
        program,
        "--allow",
        "execute",
        "--once",
        bound,
    )
    before = len(model.requests)
    with tessera.open(str(home.project / "tessera.db")) as store:
        store.define_queue(program)
        store.enqueue(queue=program, kind="code", brief={"do": "Never stop"}, task_id=program)
        model.script = endless
        home.run(*work)
        assert store.task(program).park_reason == f"May the agent spend more than {shown} on this task?"

        store.resume(program, "allow")
        model.script = short
        home.run(*work)
        assert [(one.error, one.output and one.output["answer"]) for one in store.results(program)] == [
            (None, "Finished.")
        ]
        requests, costs = len(model.requests) - before, store.costs(program)
        if program == "claude":
            assert requests - 2 <= round(costs.total_usd / REQUEST_USD) <= requests  # titles come late
        else:
            assert costs.tokens == pytest.approx(requests * 15, abs=30)  # a request may have been cut off
            assert [one.name for one in costs.models] == ["scripted"]

    screen = terminal()
    screen.enter(f"tessera open {program}")
    screen.until("Finished")
    assert any("/worktrees/opened." in one.cwd() for one in screen.started()[:3])
