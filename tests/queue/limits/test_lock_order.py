"""On PostgreSQL, operations wait for a task group before its resources, and for resources in key order.

A second connection plays the other operation. It takes its first lock, lets the operation under test run as
far as it can, and then takes its next lock. If that lock is not free, the two would have deadlocked.
"""

from __future__ import annotations

from functools import partial

import tessera
from tessera.testing import World
from tests.queue.limits.lock_interleaving import USAGE, run_between

GROUP = "select from task_groups for no key update nowait"


def test_a_release_with_a_pause_locks_in_the_order_of_a_claim(dsn: str, world: World) -> None:
    """The paused resource is locked after the task's group, and after resources with earlier names."""
    with tessera.open(dsn, runtime=world.runtime()) as store:
        store.define_queue("a")
        store.enqueue(queue="a", kind="k", brief={}, uses=["x", "y"])
        for first in (GROUP, USAGE.format("x", "a")):
            lease = store.claim("a", "w")
            release = partial(
                store.release, lease.task_id, lease.fencing_token, pause_seconds=1, resource="y"
            )
            run_between(dsn, first, release, USAGE.format("y", "a"))
            world.pass_seconds(2)
        assert store.verify().findings == []


def test_ending_pauses_does_not_wait_for_a_batch_of_submits(dsn: str, world: World) -> None:
    """A claim ends pauses in the order of its queues, so it leaves locked rows to a later claim."""
    with tessera.open(dsn, runtime=world.runtime()) as store:
        store.define_shared_limit("x", at_once=2)
        for queue in "ab":
            store.define_queue(queue)
            store.enqueue(queue=queue, kind="k", brief={}, uses=["x"])
            store.pause_starts(queue, 1, resource="x")
        assert store.claim_batch(["b", "a"], "w", 2) == []
        world.pass_seconds(2)
        leases = []

        def claim() -> None:
            leases.extend(store.claim_batch(["b", "a"], "w", 2))

        run_between(dsn, USAGE.format("x", "a"), claim, USAGE.format("x", "b"))
        claim()

        assert sorted(lease.queue for lease in leases) == ["a", "b"]
        assert store.verify().findings == []


def test_a_step_locks_shared_limits_before_its_task(dsn: str, world: World) -> None:
    """The holder of that lock may wake any task in a line."""
    with tessera.open(dsn, runtime=world.runtime()) as store:
        store.define_queue("a")
        store.define_shared_limit("x", at_once=1)
        store.enqueue(queue="a", kind="k", brief={}, task_id="t", uses=["tenant"])
        token = store.claim("a", "w").fencing_token
        start = partial(store.start_step, "t", token, uses=["x"], permit="p")

        run_between(
            dsn,
            "select pg_advisory_xact_lock(1413829459, 27)",
            start,
            "select from tasks for no key update nowait",
        )
