"""Size checks for bulk changes and for work that becomes due together.

The library splits a bulk change into requests of 200 tasks, so 300 includes a request of the maximum size.
"""

from __future__ import annotations

import json

from benchmarks.schedules import define_copies
from tessera.core import limits
from tests.system.sizes.scene import LEASE_SECONDS, Scene, nonzero
from tests.system.sizes.table import case

SCHEDULES_TESTED = 10_000


@case("cancel_tasks", "change")
def cancel_and_undo(scene: Scene, size: int) -> None:
    """Undoing a bulk cancel requeues every task."""
    ids = scene.ready(size)
    change = scene.store.cancel_tasks(ids, "not needed")
    assert (change.cancelled, scene.counts()) == (ids, nonzero(cancelled=size))
    if size:
        assert sorted(scene.store.undo_change(change.change_id).requeued) == ids
        assert scene.counts() == {"cancelled": size, "ready": size}


@case("requeue_tasks", "change")
def requeue_and_undo(scene: Scene, size: int) -> None:
    """Each dead task gets one successor, and undoing the change cancels them."""
    ids = scene.dead(size)
    change = scene.store.requeue_tasks(ids)
    assert (sorted(change.requeued), scene.counts()) == (ids, nonzero(dead=size, ready=size))
    assert sorted(scene.store.requeue_tasks(ids).passed_over) == ids
    if size:
        assert sorted(scene.store.undo_change(change.change_id).cancelled) == sorted(change.requeued.values())
        assert scene.counts() == {"dead": size, "cancelled": size}


@case("dismiss_tasks", "failures", "change")
def dismiss_and_undo(scene: Scene, size: int) -> None:
    """Dismissed tasks leave the list of failures until the change is undone."""
    ids = scene.dead(size)
    change = scene.store.dismiss_tasks(ids)
    assert (change.dismissed, scene.store.failures(scene.queue)) == (ids, [])
    if size:
        assert scene.store.undo_change(change.change_id).recalled == ids
        assert [group.count for group in scene.store.failures(scene.queue)] == [size]


@case("edit_tasks", "count_tasks", "change")
def edit_and_undo(scene: Scene, size: int) -> None:
    """Tasks move to another queue with a new brief and priority, and back."""
    ids = scene.ready(size)
    other = scene.with_queue(f"{scene.queue}-other")
    change = scene.store.edit_tasks(ids, queue=other.queue, priority=5, brief={"edited": True})
    assert change.edited == ids
    assert scene.store.count_tasks(queue=other.queue, min_priority=5, text="edited") == size
    if size:
        assert scene.store.undo_change(change.change_id).restored == ids
        assert (scene.store.count_tasks(queue=scene.queue, max_priority=0), other.counts()) == (size, {})


@case(
    "cancel_tasks",
    "requeue_tasks",
    "dismiss_tasks",
    "edit_tasks",
    minimum=1,
    maximum=limits.TASKS_PER_CHANGE_MAX,
    refusal="task_ids",
)
def one_bulk_request(scene: Scene, size: int) -> None:
    """A single request reports every task that it skips."""
    ids = scene.names(size)
    for operation, fields in (
        ("cancel_tasks", {"reason": "not needed"}),
        ("requeue_tasks", {}),
        ("dismiss_tasks", {}),
        ("edit_tasks", {"priority": 1}),
    ):
        response = scene.store.door.call(operation, json.dumps({"task_ids": ids, **fields}).encode())
        assert sorted(response.passed_over) == ids


@case("reap", "workers")
def leases_expire_together(scene: Scene, size: int) -> None:
    """Each expired lease ends its task and starts a dependent."""
    leases = scene.leased(size)
    scene.enqueue(scene.spec(f"{lease.task_id}-next", depends_on=[lease.task_id]) for lease in leases)
    held = [task for worker in scene.store.workers() for task in worker.tasks if task.queue == scene.queue]
    assert len(held) == size
    scene.world.pass_seconds(LEASE_SECONDS)
    scene.store.reap()
    assert scene.counts() == nonzero(dead=size, ready=size)


@case("reap", "claim_batch")
def delays_and_deadlines_end_together(scene: Scene, size: int) -> None:
    """A claim cancels all expired tasks and starts all delayed ones."""
    scene.ready(size, "expiring", cancel_after_seconds=1)
    delayed = scene.ready(size, "delayed", delay_seconds=1)
    scene.world.pass_seconds(1)
    assert scene.submit(scene.claim_all()) == delayed
    assert scene.counts() == nonzero(cancelled=size, done=size)


@case("reap", slow_from={"d1": 300})
def many_queues_are_due_together(scene: Scene, size: int) -> None:
    """One reap visits every queue."""
    queues = scene.names(size)
    scene.enqueue(scene.with_queue(queue).spec(queue, cancel_after_seconds=1) for queue in queues)
    scene.world.pass_seconds(1)
    scene.store.reap()
    counts = scene.store.counts().queues
    assert [counts[queue].cancelled for queue in queues] == [1] * size


def _define_schedules(scene: Scene, count: int, **settings: object) -> list[str]:
    names = scene.names(count, "s")
    task = {"queue": scene.queue, "kind": "k", "brief": {}}
    define_copies(scene.store, names, task=task, every_seconds=60, **settings)
    return names


def _pause_schedules(scene: Scene, names: list[str]) -> None:
    """Keep a test's schedules from creating tasks during later tests."""
    define_copies(scene.store, names, paused=True)


@case("reap", maximum=SCHEDULES_TESTED, slow_from={"d1": SCHEDULES_TESTED})
def schedules_are_due_together(scene: Scene, size: int) -> None:
    """Each schedule creates exactly one task."""
    names = _define_schedules(scene, size)
    scene.world.pass_seconds(60)
    scene.store.reap()
    scene.store.reap()
    assert scene.counts() == nonzero(ready=size)
    _pause_schedules(scene, names)


@case("claim_batch", "reap")
def schedules_overlap_together(scene: Scene, size: int) -> None:
    """Each overlap policy applies to its own schedules, also when they share a page."""
    names = scene.names(size, "s")
    task = {"queue": scene.queue, "kind": "k", "brief": {}}
    allow, wait, skip, cancel = (names[first::4] for first in range(4))
    for overlap, some in (("allow", allow), ("wait", wait), ("skip", skip), ("cancel", cancel)):
        define_copies(scene.store, some, task=task, every_seconds=60, overlap=overlap)
    for _ in range(2):
        scene.world.pass_seconds(60)
        assert scene.store.claim(scene.queue, "worker", kinds=["none"]) is None
    assert scene.counts() == nonzero(ready=size + len(allow), waiting=len(wait), cancelled=len(cancel))
    cancelled = scene.store.tasks(scene.queue, "cancelled").tasks
    assert [task.cancel_reason.partition(":")[0] for task in cancelled] == cancel
    _pause_schedules(scene, names)


@case("reap", maximum=limits.MISSED_SLOTS_MAX)
def missed_slots_of_one_schedule(scene: Scene, size: int) -> None:
    """Missed slots become a chain of tasks, up to the documented number."""
    names = _define_schedules(scene, 1, missed="all")
    scene.world.pass_seconds(60 * size)
    scene.store.reap()
    created = min(size, limits.MISSED_SLOTS_MAX)
    assert scene.counts() == nonzero(ready=min(1, created), waiting=max(0, created - 1))
    _pause_schedules(scene, names)
