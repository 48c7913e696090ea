"""Size checks for enqueueing, claiming and submitting tasks."""

from __future__ import annotations

import pytest

from tessera.core import limits
from tessera.errors import InvalidRequest, StaleLease
from tests.system.sizes.scene import LEASE_SECONDS, Scene, nonzero, submission
from tests.system.sizes.table import case

ENQUEUE = {"minimum": 1, "maximum": limits.TASKS_PER_BATCH_MAX, "refusal": "tasks"}
CLAIM = {"minimum": 1, "maximum": limits.CLAIMS_PER_BATCH_MAX, "refusal": "limit"}
SUBMIT = {"minimum": 1, "maximum": limits.SUBMITS_PER_BATCH_MAX, "refusal": "submits"}


@case("enqueue_batch", **ENQUEUE)
def enqueue_and_repeat(scene: Scene, size: int) -> None:
    """A repeated batch returns the same tasks, whether it names them by id or by unique key."""
    ids = scene.names(size)
    specs = [scene.spec(task_id, unique_key=task_id) for task_id in ids]
    assert scene.store.enqueue_batch(specs) == ids
    assert scene.store.enqueue_batch(specs) == ids
    assert scene.store.enqueue_batch([{**spec, "task_id": None} for spec in specs]) == ids
    assert scene.counts() == {"ready": size}


@case("enqueue_batch", **ENQUEUE)
def enqueue_a_chain(scene: Scene, size: int) -> None:
    """Each task depends on the one before it in the batch."""
    ids = scene.names(size)
    scene.store.enqueue_batch(scene.spec(one, depends_on=ids[max(0, n - 1) : n]) for n, one in enumerate(ids))
    assert scene.counts() == nonzero(ready=1, waiting=size - 1)
    assert scene.store.task(ids[-1]).depends_on == ids[-2:-1]


@case("enqueue_batch", "claim", "claim_batch", maximum=limits.KINDS_PER_CLAIM_MAX, refusal="kinds")
def claim_among_kinds(scene: Scene, size: int) -> None:
    """Every task has a kind of its own, and the claim lists them all."""
    kinds = scene.names(min(size, limits.KINDS_PER_CLAIM_MAX))
    scene.enqueue(scene.spec(kind, kind=kind, priority=n) for n, kind in enumerate(kinds))
    leases = scene.store.claim_batch(scene.queue, "worker", 3, kinds=scene.names(size))
    assert [lease.kind for lease in leases] == kinds[::-1][:3]


@case("enqueue", maximum=limits.DEPENDENCIES_PER_TASK_MAX, refusal="depends_on")
def dependencies_of_one_task(scene: Scene, size: int) -> None:
    """The task starts after its last dependency and receives every output."""
    ids = scene.ready(size)
    scene.store.enqueue(scene.spec(f"{scene.queue}-last", depends_on=ids))
    if size:
        assert scene.submit(scene.claim_all()) == ids
    (lease,) = scene.claim_all()
    assert [outcome.output for outcome in lease.dependencies] == ids


@case("submit", "cancel", "reap")
def dependents_of_one_task(scene: Scene, size: int) -> None:
    """All dependents start, whether their dependency succeeds, is cancelled or loses its lease."""
    done, cancelled, lapsed = scene.leased(3)
    for label, lease in zip("abc", (done, cancelled, lapsed), strict=True):
        scene.ready(size, label, depends_on=[lease.task_id])
    scene.submit([done])
    assert scene.counts() == nonzero(done=1, leased=2, ready=size, waiting=2 * size)
    scene.store.cancel(cancelled.task_id, "not needed")
    scene.world.pass_seconds(LEASE_SECONDS)
    scene.store.reap()
    assert scene.counts() == nonzero(done=1, cancelled=1, dead=1, ready=3 * size)


@case("enqueue", maximum=limits.RESOURCES_PER_TASK_MAX, refusal="alone")
def locks_of_one_task(scene: Scene, size: int) -> None:
    """Each lock keeps another task out until the holder ends."""
    locks = scene.names(size, "lock")
    holder = scene.leased(1, "holder", alone=locks)
    ids = scene.enqueue(scene.spec(lock, alone=[lock]) for lock in locks)
    assert scene.claim_all() == []
    scene.submit(holder)
    assert sorted(scene.submit(scene.claim_all())) == ids


@case("claim_batch")
def tasks_with_different_locks(scene: Scene, size: int) -> None:
    """Tasks that share no lock all run concurrently."""
    ids = scene.enqueue(scene.spec(task_id, alone=[task_id]) for task_id in scene.names(size))
    assert sorted(scene.submit(scene.claim_all())) == ids


@case("define_limit", "claim_batch")
def tasks_under_a_limit(scene: Scene, size: int) -> None:
    """A concurrency limit admits exactly as many tasks as it says."""
    scene.ready(size + 5)
    scene.store.define_limit(scene.queue, at_once=size + 1)
    leases = scene.claim_all()
    assert len(leases) == size + 1
    scene.submit(leases)
    assert len(scene.submit(scene.claim_all())) == min(4, size + 1)


@case("claim_batch", **CLAIM)
def claim_and_repeat(scene: Scene, size: int) -> None:
    """A repeated claim returns the same leases."""
    ids = scene.ready(size + 1)
    leases = scene.store.claim_batch(scene.queue, "worker", size, idempotency_key=scene.queue)
    assert [lease.task_id for lease in leases] == ids[:size]
    assert scene.store.claim_batch(scene.queue, "worker", size, idempotency_key=scene.queue) == leases
    assert scene.counts() == {"leased": size, "ready": 1}


@case("claim_batch", minimum=1, maximum=limits.QUEUES_PER_CLAIM_MAX, refusal="queue", slow_from={"d1": 100})
def claim_from_many_queues(scene: Scene, size: int) -> None:
    """Each queue has a delayed task that the claim must make ready first."""
    queues = scene.names(size)
    if size <= limits.QUEUES_PER_CLAIM_MAX:
        scene.enqueue(scene.with_queue(queue).spec(queue, delay_seconds=1) for queue in queues)
    scene.world.pass_seconds(1)
    leases = scene.store.claim_batch(queues, "worker", limits.CLAIMS_PER_BATCH_MAX)
    assert sorted(scene.submit(leases)) == queues


@case("submit_batch", **SUBMIT)
def submit_and_repeat(scene: Scene, size: int) -> None:
    """Each result starts a dependent of its own, and a repeated batch returns the same receipts."""
    leases = scene.leased(size)
    scene.enqueue(scene.spec(f"{lease.task_id}-next", depends_on=[lease.task_id]) for lease in leases)
    receipts = scene.store.submit_batch(map(submission, leases))
    assert [(one.task_id, one.state) for one in receipts] == [(lease.task_id, "done") for lease in leases]
    repeated = scene.store.submit_batch(map(submission, leases))
    assert [one.sha256 for one in repeated] == [one.sha256 for one in receipts]
    assert scene.counts() == {"done": size, "ready": size}


@case("submit_batch", **SUBMIT)
def submit_too_late(scene: Scene, size: int) -> None:
    """Every result of an expired lease is refused."""
    leases = scene.leased(size)
    scene.world.pass_seconds(LEASE_SECONDS)
    assert [type(one) for one in scene.store.submit_batch(map(submission, leases))] == [StaleLease] * size
    assert scene.counts() == {"dead": size}


@case("split", minimum=1, maximum=limits.CHILDREN_PER_SPLIT_MAX, refusal="children")
def children_of_one_task(scene: Scene, size: int) -> None:
    """The last child waits for all others, and the parent receives every output."""
    (parent,) = scene.leased(1, "parent")
    ids = scene.names(size)
    children = [{"brief": {}, "task_id": task_id} for task_id in ids]
    for last in children[-1:]:
        last["after"] = list(range(size - 1))
    assert scene.store.split(parent.task_id, parent.fencing_token, children) == ids
    for expected in filter(None, (ids[:-1], ids[-1:])):
        assert scene.submit(scene.claim_all()) == expected
    (resumed,) = scene.claim_all()
    assert [outcome.output for outcome in resumed.children] == ids


@case("split", "cancel", maximum=limits.DESCENDANTS_UNFINISHED_MAX, slow_from={"d1": 10_000})
def cancel_a_family(scene: Scene, size: int) -> None:
    """Cancelling the root cancels every descendant. A full family cannot grow."""
    (root,) = scene.ready(1)
    for first in range(0, size, limits.CHILDREN_PER_SPLIT_MAX):
        lease = scene.store.claim(scene.queue, "worker")
        count = min(size - first, limits.CHILDREN_PER_SPLIT_MAX)
        scene.store.split(lease.task_id, lease.fencing_token, [{"brief": {}}] * count)
    if size == limits.DESCENDANTS_UNFINISHED_MAX:
        lease = scene.store.claim(scene.queue, "worker")
        with pytest.raises(InvalidRequest, match="more than 10,000 unfinished descendants"):
            scene.store.split(lease.task_id, lease.fencing_token, [{"brief": {}}])
    scene.store.cancel(root, "not needed")
    assert scene.counts() == {"cancelled": size + 1}


@case("register_job", "jobs", "cancel", "costs")
def jobs_of_one_task(scene: Scene, size: int) -> None:
    """Cancelling a task asks all of its model jobs to stop."""
    (lease,) = scene.leased(1)
    scene.each(
        lambda job_id: scene.store.register_job(lease.task_id, lease.fencing_token, job_id, "model"),
        scene.names(size, "job"),
    )
    scene.store.cancel(lease.task_id, "not needed")
    jobs = scene.store.jobs(lease.task_id, limit=limits.PAGE_MAX).jobs
    assert [job.status for job in jobs] == ["cancel_requested"] * size
    assert sum(cost.jobs for cost in scene.store.costs(scene.queue).models) == size


@case("tasks", "find_tasks", "overview", minimum=1, maximum=limits.PAGE_MAX, refusal="limit")
def pages_of_tasks(scene: Scene, size: int) -> None:
    """Each list returns a full page and a cursor for the rest."""
    ids = scene.ready(size + 1)
    for page in (
        scene.store.tasks(scene.queue, limit=size),
        scene.store.find_tasks(queue=scene.queue, sort="oldest", limit=size),
        scene.store.overview(scene.queue, limit=size),
    ):
        assert [task.task_id for task in page.tasks] == ids[:size]
        assert page.next is not None
