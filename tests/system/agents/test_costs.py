"""A task's budget stops real agent programs in mid-turn, and a user can inspect their work afterwards."""

from __future__ import annotations

from collections.abc import Callable

import pytest

import tessera
from tessera.swarm.git.checkout import Checkout
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Say, Steps
from tests.system.agents.terminals import Terminal

REQUEST_USD = 0.00014  # Claude Code's cost estimate for the scripted model's 15 tokens


@pytest.mark.parametrize(
    ("program", "step", "bound", "shown"),
    [
        ("claude", Call("Bash", {"command": "true"}), "--task-usd=0.0008", "0.0008 USD"),
        ("codex", Call("exec_command", {"cmd": "sleep 0.1"}), "--task-tokens=100", "100 tokens"),
    ],
    ids=["claude", "codex"],
)
def test_an_endless_turn_stops_at_the_budget(
    home: Home,
    model: Model,
    terminal: Callable[..., Terminal],
    program: str,
    step: Call,
    bound: str,
    shown: str,
) -> None:
    """After approval the same conversation gets the budget again, and each request is counted once."""

    def endless() -> Steps:
        while True:
            yield step

    def short() -> Steps:
        yield step
        yield Say("Finished.")

    Checkout(home.project, create_first_commit=True)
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
        assert [(item.error, item.output and item.output["answer"]) for item in store.results(program)] == [
            (None, "Finished.")
        ]
        requests, costs = len(model.requests) - before, store.costs(program)
        if program == "claude":
            # title requests may arrive late
            assert requests - 2 <= round(costs.total_usd / REQUEST_USD) <= requests
        else:
            assert costs.tokens == pytest.approx(requests * 15, abs=30)  # a request may have been interrupted
            assert [item.name for item in costs.models] == ["scripted"]

    screen = terminal()
    screen.enter(f"tessera open {program}")
    screen.until("Finished")
    assert any("/worktrees/opened." in item.cwd() for item in screen.started()[:3])
