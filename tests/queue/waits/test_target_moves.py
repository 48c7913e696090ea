"""A landing is either cancelled or moves its target branch, on each engine."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from tessera.core.errors import InvalidState, StaleLease
from tests.support.refusals import refused


def announce(store, lease):
    move = {"task_id": lease.task_id, "attempt": lease.attempts, "commit": "c" * 40}
    store.heartbeat(lease.task_id, lease.fencing_token, checkpoint={"move": move})


def test_only_the_lease_that_announced_a_move_prevents_cancellation(harness):
    store = harness.store
    lease = harness.leased(task_id="t", kind="land")
    announce(store, lease)
    refused(harness, "invalid_state", store.cancel, "t", "No.")
    assert "too late" in store.cancel_tasks(["t"], "No.").passed_over["t"]
    store.release("t", lease.fencing_token)
    assert store.claim("q", "other")
    assert store.cancel("t", "No.").state == "cancelled"


def test_exactly_one_side_wins_the_race(family):
    store = family.store
    with ThreadPoolExecutor(2) as pool:
        for _ in range(10):
            store.enqueue(queue=family.queue, kind="land", brief={})
            lease = family.claim("land")
            move = pool.submit(announce, store, lease)
            cancel = pool.submit(store.cancel, lease.task_id, "No.")
            errors = [type(each.exception()) for each in (move, cancel) if each.exception()]
            assert errors in ([StaleLease], [InvalidState])
