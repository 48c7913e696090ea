"""Size checks for bulk changes and for work that becomes due together.

The library splits a bulk change into requests of 200 tasks, so 300 includes a request of the maximum size.
"""

from __future__ import annotations

import json

from benchmarks.schedules import define_copies
from tessera.core import limits
from tessera.queue.schedules.schedules import MISSED_SLOTS_MAX
from tests.system.sizes.queue_fixture import LEASE_SECONDS, QueueFixture, nonzero
from tests.system.sizes.table import case

SCHEDULES_TESTED = 10_000


@case("cancel_tasks", "change")
def cancel_and_undo(fixture: QueueFixture, size: int) -> None:
    """Undoing a bulk cancel requeues every task."""
    ids = fixture.ready(size)
    change = fixture.store.cancel_tasks(ids, "not needed")
    assert (change.cancelled, fixture.counts()) == (ids, nonzero(cancelled=size))
    if size:
        assert sorted(fixture.store.undo_change(change.change_id).requeued) == ids
        assert fixture.counts() == {"cancelled": size, "ready": size}


@case("requeue_tasks", "change")
def requeue_and_undo(fixture: QueueFixture, size: int) -> None:
    """Each dead task gets one successor, and undoing the change cancels them."""
    ids = fixture.dead(size)
    change = fixture.store.requeue_tasks(ids)
    assert (sorted(change.requeued), fixture.counts()) == (ids, nonzero(dead=size, ready=size))
    assert sorted(fixture.store.requeue_tasks(ids).passed_over) == ids
    if size:
        assert sorted(fixture.store.undo_change(change.change_id).cancelled) == sorted(
            change.requeued.values()
        )
        assert fixture.counts() == {"dead": size, "cancelled": size}


@case("dismiss_tasks", "failures", "change")
def dismiss_and_undo(fixture: QueueFixture, size: int) -> None:
    """Dismissed tasks leave the list of failures until the change is undone."""
    ids = fixture.dead(size)
    change = fixture.store.dismiss_tasks(ids)
    assert (change.dismissed, fixture.store.failures(fixture.queue)) == (ids, [])
    if size:
        assert fixture.store.undo_change(change.change_id).recalled == ids
        assert [group.count for group in fixture.store.failures(fixture.queue)] == [size]


@case("edit_tasks", "count_tasks", "change")
def edit_and_undo(fixture: QueueFixture, size: int) -> None:
    """Tasks move to another queue with a new brief and priority, and back."""
    ids = fixture.ready(size)
    other = fixture.with_queue(f"{fixture.queue}-other")
    change = fixture.store.edit_tasks(ids, queue=other.queue, priority=5, brief={"edited": True})
    assert change.edited == ids
    assert fixture.store.count_tasks(queue=other.queue, min_priority=5, text="edited") == size
    if size:
        assert fixture.store.undo_change(change.change_id).restored == ids
        assert (fixture.store.count_tasks(queue=fixture.queue, max_priority=0), other.counts()) == (size, {})


@case(
    "cancel_tasks",
    "requeue_tasks",
    "dismiss_tasks",
    "edit_tasks",
    minimum=1,
    maximum=limits.TASKS_PER_CHANGE_MAX,
    error="task_ids",
)
def one_bulk_request(fixture: QueueFixture, size: int) -> None:
    """A single request reports every task that it skips."""
    ids = fixture.names(size)
    for operation, fields in (
        ("cancel_tasks", {"reason": "not needed"}),
        ("requeue_tasks", {}),
        ("dismiss_tasks", {}),
        ("edit_tasks", {"priority": 1}),
    ):
        response = fixture.store.door.call(operation, json.dumps({"task_ids": ids, **fields}).encode())
        assert sorted(response.passed_over) == ids


@case("reap", "workers")
def leases_expire_together(fixture: QueueFixture, size: int) -> None:
    """Each expired lease ends its task and starts a dependent."""
    leases = fixture.leased(size)
    fixture.enqueue(fixture.spec(f"{lease.task_id}-next", depends_on=[lease.task_id]) for lease in leases)
    held = [
        task for worker in fixture.store.workers() for task in worker.tasks if task.queue == fixture.queue
    ]
    assert len(held) == size
    fixture.world.pass_seconds(LEASE_SECONDS)
    fixture.store.reap()
    assert fixture.counts() == nonzero(dead=size, ready=size)


@case("reap", "claim_batch")
def delays_and_deadlines_end_together(fixture: QueueFixture, size: int) -> None:
    """A claim cancels all expired tasks and starts all delayed ones."""
    fixture.ready(size, "expiring", cancel_after_seconds=1)
    delayed = fixture.ready(size, "delayed", delay_seconds=1)
    fixture.world.pass_seconds(1)
    assert fixture.submit(fixture.claim_all()) == delayed
    assert fixture.counts() == nonzero(cancelled=size, done=size)


@case("reap", slow_from={"d1": 300})
def many_queues_are_due_together(fixture: QueueFixture, size: int) -> None:
    """One reap visits every queue."""
    queues = fixture.names(size)
    fixture.enqueue(fixture.with_queue(queue).spec(queue, cancel_after_seconds=1) for queue in queues)
    fixture.world.pass_seconds(1)
    fixture.store.reap()
    counts = fixture.store.counts().queues
    assert [counts[queue].cancelled for queue in queues] == [1] * size


def _define_schedules(fixture: QueueFixture, count: int, **settings: object) -> list[str]:
    names = fixture.names(count, "s")
    task = {"queue": fixture.queue, "kind": "k", "brief": {}}
    define_copies(fixture.store, names, task=task, every_seconds=60, **settings)
    return names


def _pause_schedules(fixture: QueueFixture, names: list[str]) -> None:
    """Keep a test's schedules from creating tasks during later tests."""
    define_copies(fixture.store, names, paused=True)


@case("reap", maximum=SCHEDULES_TESTED, slow_from={"d1": SCHEDULES_TESTED})
def schedules_are_due_together(fixture: QueueFixture, size: int) -> None:
    """Each schedule creates exactly one task."""
    names = _define_schedules(fixture, size)
    fixture.world.pass_seconds(60)
    fixture.store.reap()
    fixture.store.reap()
    assert fixture.counts() == nonzero(ready=size)
    _pause_schedules(fixture, names)


@case("claim_batch", "reap")
def schedules_overlap_together(fixture: QueueFixture, size: int) -> None:
    """Each overlap policy applies to its own schedules, also when they share a page."""
    names = fixture.names(size, "s")
    task = {"queue": fixture.queue, "kind": "k", "brief": {}}
    allow, wait, skip, cancel = (names[first::4] for first in range(4))
    for overlap, schedules in (("allow", allow), ("wait", wait), ("skip", skip), ("cancel", cancel)):
        define_copies(fixture.store, schedules, task=task, every_seconds=60, overlap=overlap)
    for _ in range(2):
        fixture.world.pass_seconds(60)
        assert fixture.store.claim(fixture.queue, "worker", kinds=["none"]) is None
    assert fixture.counts() == nonzero(ready=size + len(allow), waiting=len(wait), cancelled=len(cancel))
    cancelled = fixture.store.tasks(fixture.queue, "cancelled").tasks
    assert [task.cancel_reason.partition(":")[0] for task in cancelled] == [
        f"replaced by {name}" for name in cancel
    ]
    _pause_schedules(fixture, names)


@case("reap", maximum=MISSED_SLOTS_MAX)
def missed_slots_of_one_schedule(fixture: QueueFixture, size: int) -> None:
    """Missed slots become a chain of tasks, up to the documented number."""
    names = _define_schedules(fixture, 1, missed="all")
    fixture.world.pass_seconds(60 * size)
    fixture.store.reap()
    created = min(size, MISSED_SLOTS_MAX)
    assert fixture.counts() == nonzero(ready=min(1, created), waiting=max(0, created - 1))
    _pause_schedules(fixture, names)


@case("dismiss_doubts", maximum=limits.PAGE_MAX, error="task_ids")
def dismiss_doubts(fixture: QueueFixture, size: int) -> None:
    """Only the task that has a doubt changes."""
    ids = fixture.ready(size)
    lease = fixture.store.claim(fixture.queue, "w")
    doubted = [lease.task_id] if lease else []
    for task_id in doubted:
        doubt = {"key": "doubt:a", "name": "a", "kind": "internal"}
        fixture.store.record_steps(task_id, lease.fencing_token, [doubt])
    assert fixture.store.dismiss_doubts(ids) == doubted


@case("mark_sent_tasks", "sent_tasks", maximum=limits.PAGE_MAX, error="task_ids")
def take_over_sent_tasks(fixture: QueueFixture, size: int) -> None:
    """Every task moves to the new sender's list."""
    ids = fixture.ready(size, sender="lead", recipient="codex")
    assert fixture.store.mark_sent_tasks(fixture.queue, ids, unread=True) == ids
    assert [task.task_id for task in fixture.store.sent_tasks(fixture.queue, limits.PAGE_MAX).tasks] == ids
