"""Size checks for enqueueing, claiming and submitting tasks."""

from __future__ import annotations

import pytest

from tessera.core import limits
from tessera.errors import InvalidRequest, StaleLease
from tessera.queue.models import CHILDREN_PER_FAN_OUT_MAX, KINDS_PER_CLAIM_MAX, QUEUES_PER_CLAIM_MAX
from tessera.queue.split import DESCENDANTS_UNFINISHED_MAX
from tessera.queue.waits.models import QUESTIONS_AWAITED_MAX
from tests.system.sizes.queue_fixture import LEASE_SECONDS, QueueFixture, nonzero, submission
from tests.system.sizes.table import case

ENQUEUE = {"minimum": 1, "maximum": limits.TASKS_PER_BATCH_MAX, "error": "tasks"}
CLAIM = {"minimum": 1, "maximum": limits.CLAIMS_PER_BATCH_MAX, "error": "limit"}
SUBMIT = {"minimum": 1, "maximum": limits.SUBMITS_PER_BATCH_MAX, "error": "submits"}


@case("enqueue_batch", **ENQUEUE)
def enqueue_and_repeat(fixture: QueueFixture, size: int) -> None:
    """A repeated batch returns the same tasks, whether it names them by id or by unique key."""
    ids = fixture.names(size)
    specs = [fixture.spec(task_id, unique_key=task_id) for task_id in ids]
    assert fixture.store.enqueue_batch(specs) == ids
    assert fixture.store.enqueue_batch(specs) == ids
    assert fixture.store.enqueue_batch([{**spec, "task_id": None} for spec in specs]) == ids
    assert fixture.counts() == {"ready": size}


@case("enqueue_batch", **ENQUEUE)
def enqueue_a_chain(fixture: QueueFixture, size: int) -> None:
    """Each task depends on the one before it in the batch."""
    ids = fixture.names(size)
    fixture.store.enqueue_batch(
        fixture.spec(task_id, depends_on=ids[max(0, n - 1) : n]) for n, task_id in enumerate(ids)
    )
    assert fixture.counts() == nonzero(ready=1, waiting=size - 1)
    assert fixture.store.task(ids[-1]).depends_on == ids[-2:-1]


@case("enqueue_batch", "claim", "claim_batch", maximum=KINDS_PER_CLAIM_MAX, error="kinds")
def claim_among_kinds(fixture: QueueFixture, size: int) -> None:
    """Every task has a kind of its own, and the claim lists them all."""
    kinds = fixture.names(min(size, KINDS_PER_CLAIM_MAX))
    fixture.enqueue(fixture.spec(kind, kind=kind, priority=n) for n, kind in enumerate(kinds))
    leases = fixture.store.claim_batch(fixture.queue, "worker", 3, kinds=fixture.names(size))
    assert [lease.kind for lease in leases] == kinds[::-1][:3]


@case("enqueue", maximum=limits.DEPENDENCIES_PER_TASK_MAX, error="depends_on")
def dependencies_of_one_task(fixture: QueueFixture, size: int) -> None:
    """The task starts after its last dependency and receives every output."""
    ids = fixture.ready(size)
    fixture.store.enqueue(fixture.spec(f"{fixture.queue}-last", depends_on=ids))
    if size:
        assert fixture.submit(fixture.claim_all()) == ids
    (lease,) = fixture.claim_all()
    assert [outcome.output for outcome in lease.dependencies] == ids


@case("submit", "cancel", "reap")
def dependents_of_one_task(fixture: QueueFixture, size: int) -> None:
    """All dependents start, whether their dependency succeeds, is cancelled or loses its lease."""
    done, cancelled, lapsed = fixture.leased(3)
    for label, lease in zip("abc", (done, cancelled, lapsed), strict=True):
        fixture.ready(size, label, depends_on=[lease.task_id])
    fixture.submit([done])
    assert fixture.counts() == nonzero(done=1, leased=2, ready=size, waiting=2 * size)
    fixture.store.cancel(cancelled.task_id, "not needed")
    fixture.world.pass_seconds(LEASE_SECONDS)
    fixture.store.reap()
    assert fixture.counts() == nonzero(done=1, cancelled=1, dead=1, ready=3 * size)


@case("enqueue", maximum=limits.RESOURCES_PER_TASK_MAX, error="alone")
def locks_of_one_task(fixture: QueueFixture, size: int) -> None:
    """Each lock keeps another task out until the holder ends."""
    locks = fixture.names(size, "lock")
    holder = fixture.leased(1, "holder", alone=locks)
    ids = fixture.enqueue(fixture.spec(lock, alone=[lock]) for lock in locks)
    assert fixture.claim_all() == []
    fixture.submit(holder)
    assert sorted(fixture.submit(fixture.claim_all())) == ids


@case("claim_batch")
def tasks_with_different_locks(fixture: QueueFixture, size: int) -> None:
    """Tasks that share no lock all run concurrently."""
    ids = fixture.enqueue(fixture.spec(task_id, alone=[task_id]) for task_id in fixture.names(size))
    assert sorted(fixture.submit(fixture.claim_all())) == ids


@case("define_limit", "claim_batch")
def tasks_under_a_limit(fixture: QueueFixture, size: int) -> None:
    """A concurrency limit admits exactly as many tasks as it says."""
    fixture.ready(size + 5)
    fixture.store.define_limit(fixture.queue, at_once=size + 1)
    leases = fixture.claim_all()
    assert len(leases) == size + 1
    fixture.submit(leases)
    assert len(fixture.submit(fixture.claim_all())) == min(4, size + 1)


@case("claim_batch", **CLAIM)
def claim_and_repeat(fixture: QueueFixture, size: int) -> None:
    """A repeated claim returns the same leases."""
    ids = fixture.ready(size + 1)
    leases = fixture.store.claim_batch(fixture.queue, "worker", size, idempotency_key=fixture.queue)
    assert [lease.task_id for lease in leases] == ids[:size]
    assert fixture.store.claim_batch(fixture.queue, "worker", size, idempotency_key=fixture.queue) == leases
    assert fixture.counts() == {"leased": size, "ready": 1}


@case("claim_batch", minimum=1, maximum=QUEUES_PER_CLAIM_MAX, error="queue", slow_from={"d1": 100})
def claim_from_many_queues(fixture: QueueFixture, size: int) -> None:
    """Each queue has a delayed task that the claim must make ready first."""
    queues = fixture.names(size)
    if size <= QUEUES_PER_CLAIM_MAX:
        fixture.enqueue(fixture.with_queue(queue).spec(queue, delay_seconds=1) for queue in queues)
    fixture.world.pass_seconds(1)
    leases = fixture.store.claim_batch(queues, "worker", limits.CLAIMS_PER_BATCH_MAX)
    assert sorted(fixture.submit(leases)) == queues


@case("claimable", minimum=1, maximum=limits.CLAIMS_PER_BATCH_MAX, error="limit")
def list_many_claimable_tasks(fixture: QueueFixture, size: int) -> None:
    """As many tasks are listed as one claim can lease."""
    fixture.store.enqueue_batch([{"queue": fixture.queue, "kind": "k", "brief": {}}] * (size + 1))
    assert len(fixture.store.claimable(fixture.queue, ["k"], limit=size)) == size


@case("announce_worker", minimum=1, maximum=QUEUES_PER_CLAIM_MAX, error="queue", slow_from={"d1": 100})
def announce_on_many_queues(fixture: QueueFixture, size: int) -> None:
    """A worker can announce itself on as many queues as it can claim from."""
    queues = fixture.names(size)
    for queue in queues[:QUEUES_PER_CLAIM_MAX]:
        fixture.with_queue(queue)
    fixture.store.announce_worker("announced", queues, 1)
    assert fixture.store.workers_page().alive == {"announced": True}


@case("announce_agent", minimum=1, maximum=QUEUES_PER_CLAIM_MAX, error="queue", slow_from={"d1": 100})
def join_many_queues(fixture: QueueFixture, size: int) -> None:
    """An agent can join as many queues as it can claim from."""
    queues = fixture.names(size)
    for queue in queues[:QUEUES_PER_CLAIM_MAX]:
        fixture.with_queue(queue)
    fixture.store.announce_agent("joined", queues, "codex", "idle", "m")
    assert [agent.queues for agent in fixture.store.joined_agents()] == [sorted(queues)]


@case("submit_batch", **SUBMIT)
def submit_and_repeat(fixture: QueueFixture, size: int) -> None:
    """Each result starts a dependent of its own, and a repeated batch returns the same receipts."""
    leases = fixture.leased(size)
    fixture.enqueue(fixture.spec(f"{lease.task_id}-next", depends_on=[lease.task_id]) for lease in leases)
    receipts = fixture.store.submit_batch(map(submission, leases))
    assert [(receipt.task_id, receipt.state) for receipt in receipts] == [
        (lease.task_id, "done") for lease in leases
    ]
    repeated = fixture.store.submit_batch(map(submission, leases))
    assert [receipt.sha256 for receipt in repeated] == [receipt.sha256 for receipt in receipts]
    assert fixture.counts() == {"done": size, "ready": size}


@case("submit_batch", **SUBMIT)
def submit_too_late(fixture: QueueFixture, size: int) -> None:
    """Every submit on an expired lease is rejected."""
    leases = fixture.leased(size)
    fixture.world.pass_seconds(LEASE_SECONDS)
    assert [type(receipt) for receipt in fixture.store.submit_batch(map(submission, leases))] == [
        StaleLease
    ] * size
    assert fixture.counts() == {"dead": size}


@case("submit_and_claim", **SUBMIT)
def submit_and_claim_as_many(fixture: QueueFixture, size: int) -> None:
    """One request replaces every lease, and a repeat returns the same leases."""
    submits = list(map(submission, fixture.leased(size)))
    ids = fixture.enqueue(fixture.spec(f"{submit['task_id']}-next") for submit in submits)
    limit = min(max(size, 1), limits.CLAIMS_PER_BATCH_MAX)
    for _ in range(2):
        both = fixture.store.submit_and_claim(
            submits, fixture.queue, "worker", limit, idempotency_key=fixture.queue
        )
        assert sorted(lease.task_id for lease in both.leases) == sorted(ids)
    assert fixture.counts() == {"done": size, "leased": size}


@case("heartbeat_batch", minimum=1, maximum=limits.HEARTBEATS_PER_BATCH_MAX, error="heartbeats")
def renew_every_lease(fixture: QueueFixture, size: int) -> None:
    """Each heartbeat saves its progress and gets a new token."""
    leases = fixture.leased(size)
    renewed = fixture.store.heartbeat_batch(
        {"task_id": lease.task_id, "fencing_token": lease.fencing_token, "renew": True, "progress": "half"}
        for lease in leases
    )
    assert [(lease.task_id, lease.fencing_token - 1) for lease in renewed] == [
        (lease.task_id, lease.fencing_token) for lease in leases
    ]


@case("split", minimum=1, maximum=limits.CHILDREN_PER_SPLIT_MAX, error="children")
def children_of_one_task(fixture: QueueFixture, size: int) -> None:
    """The last child waits for all others, and the parent receives every output."""
    (parent,) = fixture.leased(1, "parent")
    ids = fixture.names(size)
    children = [{"brief": {}, "task_id": task_id} for task_id in ids]
    for last in children[-1:]:
        last["after"] = list(range(size - 1))
    assert fixture.store.split(parent.task_id, parent.fencing_token, children) == ids
    for expected in filter(None, (ids[:-1], ids[-1:])):
        assert fixture.submit(fixture.claim_all()) == expected
    (resumed,) = fixture.claim_all()
    assert [outcome.output for outcome in resumed.children] == ids


@case(
    "fan_out",
    "child_results",
    minimum=1,
    maximum=CHILDREN_PER_FAN_OUT_MAX,
    error="children",
    slow_from={"d1": 10_000},
)
def many_children(fixture: QueueFixture, size: int) -> None:
    """A full family can still grow, and its children are listed in order."""
    (parent,) = fixture.leased(1, "parent")
    ids = fixture.store.fan_out(parent.task_id, parent.fencing_token, [{"brief": {}}] * size)
    child = fixture.store.claim(fixture.queue, "worker")
    fixture.store.fan_out(child.task_id, child.fencing_token, [{"brief": {}}] * 2)
    pages = [fixture.store.child_results(parent.task_id)]
    while pages[-1].more:
        pages.append(fixture.store.child_results(parent.task_id, pages[-1].cursor))
    assert [child.original_id for page in pages for child in page.children] == ids


@case("update_waits", "group_results", maximum=10_000, slow_from={"postgres": 10_000, "d1": 10_000})
def groups_of_children(fixture: QueueFixture, size: int) -> None:
    """Children with a group each are awaited, revived with their dead parent, cancelled and listed."""
    store = fixture.store
    names = fixture.names(size)
    (parent,) = fixture.leased(1, "parent")
    held = parent.task_id, parent.fencing_token
    batches = [names[first : first + 1_000] for first in range(0, size, 1_000)]
    for batch in batches:
        store.update_waits(
            *held, children=[dict(task_id=name, group=name, kind="child", brief={}) for name in batch]
        )
    store.submit(*held, None, parent.task_id, ok=False, retry=False)
    store.requeue(parent.task_id)
    for cancel in ([], names):
        parent = store.claim(fixture.queue, "worker", kinds=[parent.kind])
        store.update_waits(
            parent.task_id, parent.fencing_token, cancel=cancel, groups=names, suspend=True, wake_in=1
        )
        fixture.world.pass_seconds(1)
    found = [child for batch in batches for child in store.group_results(parent.task_id, batch).children]
    assert [(child.original_id, child.state) for child in found] == [(name, "cancelled") for name in names]


@case(
    "update_waits",
    maximum=QUESTIONS_AWAITED_MAX,
    error="questions",
    slow_from={"postgres": 10_000, "d1": 10_000},
)
def open_questions(fixture: QueueFixture, size: int) -> None:
    """Questions are asked, withdrawn and reopened together."""
    (lease,) = fixture.leased(1, "parent")
    questions = [{"key": name, "text": name} for name in fixture.names(size)]
    for listed in (questions, [], questions):
        fixture.store.update_waits(lease.task_id, lease.fencing_token, questions=listed)
    assert fixture.store.task(lease.task_id).parks == size


@case("split", "cancel", maximum=DESCENDANTS_UNFINISHED_MAX, slow_from={"d1": 10_000})
def cancel_a_family(fixture: QueueFixture, size: int) -> None:
    """Cancelling the root cancels every descendant. A full family cannot grow."""
    (root,) = fixture.ready(1)
    for first in range(0, size, limits.CHILDREN_PER_SPLIT_MAX):
        lease = fixture.store.claim(fixture.queue, "worker")
        count = min(size - first, limits.CHILDREN_PER_SPLIT_MAX)
        fixture.store.split(lease.task_id, lease.fencing_token, [{"brief": {}}] * count)
    if size == DESCENDANTS_UNFINISHED_MAX:
        lease = fixture.store.claim(fixture.queue, "worker")
        with pytest.raises(InvalidRequest, match="at most 10,000 unfinished descendants"):
            fixture.store.split(lease.task_id, lease.fencing_token, [{"brief": {}}])
    fixture.store.cancel(root, "not needed")
    assert fixture.counts() == {"cancelled": size + 1}


@case("register_job", "jobs", "cancel", "costs")
def jobs_of_one_task(fixture: QueueFixture, size: int) -> None:
    """Cancelling a task asks all of its model jobs to stop."""
    (lease,) = fixture.leased(1)
    fixture.each(
        lambda job_id: fixture.store.register_job(lease.task_id, lease.fencing_token, job_id, "model"),
        fixture.names(size, "job"),
    )
    fixture.store.cancel(lease.task_id, "not needed")
    jobs = fixture.store.jobs(lease.task_id, limit=limits.PAGE_MAX).jobs
    assert [job.status for job in jobs] == ["cancel_requested"] * size
    assert sum(cost.jobs for cost in fixture.store.costs(fixture.queue).models) == size


@case("tasks", "find_tasks", "overview", minimum=1, maximum=limits.PAGE_MAX, error="limit")
def pages_of_tasks(fixture: QueueFixture, size: int) -> None:
    """Each list returns a full page and a cursor for the rest."""
    ids = fixture.ready(size + 1)
    for page in (
        fixture.store.tasks(fixture.queue, limit=size),
        fixture.store.find_tasks(queue=fixture.queue, sort="oldest", limit=size),
        fixture.store.overview(fixture.queue, limit=size),
    ):
        assert [task.task_id for task in page.tasks] == ids[:size]
        assert page.next is not None


@case("code_changes", maximum=limits.PAGE_MAX, error="task_ids")
def list_named_changes(fixture: QueueFixture, size: int) -> None:
    """Every named task is listed once."""
    ids = fixture.names(size)
    fixture.store.define_queue(fixture.queue, coding_agents=True)
    fixture.enqueue(map(fixture.spec, ids))
    page = fixture.store.code_changes(task_ids=ids, limit=limits.PAGE_MAX)
    assert [found.task.task_id for found in page] == ids
