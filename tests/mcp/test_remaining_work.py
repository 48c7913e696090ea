"""An empty claim tells the agent to wait only for tasks that need no person."""

import pytest

import tessera
from tests.mcp.agent import Agent
from tests.mcp.store_urls import url  # noqa: F401

# ruff: noqa: F811 - the imported fixture is an argument of the tests


def remaining(store, **arguments):
    result = Agent(store)("claim", queue="q", worker="w", **arguments)
    return result["waiting"], result["parked"]


def test_tasks_behind_a_question_count_as_parked(url, world):
    """The question can be any number of parents, dependencies and queues away."""
    with tessera.open(url, runtime=world.runtime()) as store:
        for queue in ("q", "other"):
            store.define_queue(queue)
        store.enqueue(queue="q", kind="k", brief={}, task_id="a")
        store.enqueue(queue="q", kind="k", brief={}, task_id="b", depends_on=["a"])
        store.enqueue(queue="q", kind="k", brief={}, depends_on=["a", "b"])
        (child,) = store.split("a", store.claim("q", "w").fencing_token, [{"queue": "other", "brief": {}}])
        assert remaining(store) == (3, 0)

        store.park(child, store.claim("other", "w").fencing_token, "Which licence?")
        assert remaining(store) == (0, 3)
        store.enqueue(queue="q", kind="k", brief={}, delay_seconds=60)
        assert remaining(store) == (1, 3)
        store.resume(child, "MIT")
        assert remaining(store) == (4, 0)


@pytest.mark.costly
def test_the_count_of_blocked_tasks_has_no_limit(harness, store):
    dependent = {"queue": "q", "kind": "k", "brief": {}, "depends_on": [harness.parked().task_id]}
    for _ in range(2):
        store.enqueue_batch([dependent] * 600)

    assert remaining(store) == (0, 1_201)


def test_a_requeued_task_still_blocks_its_dependents(harness, store):
    dead = harness.leased()
    parked = harness.parked()
    harness.enqueue(depends_on=[dead.task_id, parked.task_id])
    store.submit(dead.task_id, dead.fencing_token, None, "once", ok=False, retry=False)
    store.requeue(dead.task_id)
    successor = harness.claim()
    store.park(successor.task_id, successor.fencing_token, "Which licence?")
    store.cancel(parked.task_id, "not needed")

    assert remaining(store) == (0, 2)


def test_the_agent_does_not_wait_for_tasks_that_it_cannot_claim(harness, store):
    harness.enqueue(effect_class="write-repo")

    assert remaining(store, kinds=["other"]) == (0, 0)
    assert remaining(harness.key(effect_classes=["read"])) == (0, 0)
    store.pause_queue("q")
    assert remaining(store) == (0, 1)
