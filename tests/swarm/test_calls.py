"""Durable workflows call the swarm's agents, and decide what lands."""

import json
from pathlib import Path

import pytest

import tessera
from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.core.timestamps import instant_us
from tessera.errors import InvalidState
from tessera.swarm.config import Landing
from tessera.swarm.git.repository import Repository
from tessera.swarm.lifecycle import unlanded
from tessera.testing import World
from tessera.user_tasks import steering
from tests.support.streams import events_of
from tests.swarm.project import AGENT
from tests.system.agents.waiting import until

WORKFLOWS = Path(__file__).with_name("workflows.py")


def up(name, **arguments):
    return ("up", "--app", f"{WORKFLOWS}:{name}", "--input", json.dumps(arguments))


def test_a_workflow_decides_what_lands(project, tmp_path, monkeypatch):
    store, log = project.store, tmp_path / "sessions.log"
    store.define_queue("fixes", max_attempts=1)
    check = "test ! -e bad || { echo bad exists; false; }"
    project.write_config({"program": AGENT, "count": 4}, landing={"check": check, "preflight": "skip"})

    output = project.run(*up("everything", log=str(log)))

    result = json.loads(next(line for line in output.splitlines() if line.startswith("{")))
    (passed, why, passed_later), review, review_commit, files, cost_usd, commit = result["revised"]
    assert (passed, "bad exists" in why, passed_later) == (False, True, True)
    assert (review, review_commit, files) == ([1, 2], None, ["draft.txt"])
    first, second = log.read_text().splitlines()
    assert first == second, "the follow-up continues the conversation"
    assert cost_usd == 0.25, "and is charged only for its own turn"
    assert project.git("show", f"{commit}:draft.txt") == "2"
    assert project.git("show", f"{result['repaired']}:fixed.txt") == "1"
    assert result["given_up"] == "Too hard."
    assert {"bad", "half.txt", "unlanded.txt", "scratch"}.isdisjoint(project.files())
    assert "2 landed, 3 returned to a workflow, 1 failed" in output

    (workflow,) = store.tasks("workflows").tasks
    others = [task for task in store.tasks().tasks if task.task_id != workflow.task_id]
    assert {task.parent_id for task in others} == {workflow.task_id}
    assert store.workflow_cost(workflow.task_id).usd == store.costs().total_usd == 7 * 0.25
    assert ("Draft", "Drafted.") in [
        (event.name, event.data.strip()) for event in events_of(store, workflow.task_id)
    ]
    with pytest.raises(InvalidState, match="part of the workflow"):
        steering.redo(store, result["unlanded"], "Again.", "Ann")

    monkeypatch.setenv("XDG_STATE_HOME", project.env["XDG_STATE_HOME"])
    kept = project.branches()
    assert f"tessera/{result['unlanded']}/1" in kept
    for days, expected in ((6, kept), (2, ["main"])):
        with later(project, days) as future:
            unlanded.delete_abandoned(future, Repository(project.path, Landing(), print))
        assert project.branches() == expected


def later(project, days):
    """Open the store with a clock that is some days ahead of its last change."""
    now_us = instant_us(project.store.counts().as_of) + days * DAY_SECONDS * SECOND_US
    store = tessera.open(project.env["TESSERA_STORE"], runtime=World(now_us=now_us).runtime())
    store.define_queue(f"day{days}")
    return store


def test_the_budget_and_a_cancellation_reach_the_agents(project, tmp_path):
    store, started = project.store, tmp_path / "started"
    project.write_config(review={"person": True})
    command = up("costly", started=str(started))

    def budget_question():
        return next(
            (each for each in store.questions(open=True).questions if "has spent" in each.question), None
        )

    with project.start(*command) as swarm:
        question = until(budget_question, "the question about the budget")
        assert not started.exists()
        swarm.terminate()
        assert "Run this command again" in swarm.communicate(timeout=60)[1]
    store.answer(question.question_id, "allow")
    with project.start(*command) as swarm:
        until(started.exists, "the second agent")
        store.cancel(question.task_id, "Enough")
        assert "costly was cancelled: Enough" in swarm.communicate(timeout=60)[1]

    assert sorted(
        task.state for task in store.tasks().tasks if "Clean" not in store.handover(task.task_id).title
    ) == [*["cancelled"] * 3, "done"]
    assert not project.running()
    assert "first.txt" not in project.files()
