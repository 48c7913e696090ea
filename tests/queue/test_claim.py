"""The `claim` operation."""

from __future__ import annotations

from typing import Any

import pytest

from tessera.queue.models import Empty, Lease
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import dump, unchanged


def test_the_whole_lease(harness: StoreHarness) -> None:
    """A lease has every specified field, and the task shows the same values."""
    harness.queue("long", heartbeat_seconds=7, miss_limit=2, lease_seconds=600)
    task_id = harness.enqueue("long", kind="k", brief={"n": 1}, priority=3, effect_class="write-internal")
    harness.world.pass_seconds(1)
    lease = harness.claim("long", "worker ü")
    assert lease == Lease(
        task_id=task_id,
        queue="long",
        kind="k",
        effect_class="write-internal",
        priority=3,
        brief={"n": 1},
        worker="worker ü",
        fencing_token=1,
        attempts=1,
        failures=0,
        parks=0,
        claimed_at=harness.now(),
        expires_at=harness.after(14),
        hard_expires_at=harness.after(600),
        heartbeat_seconds=7,
        parent_id=None,
        depth=0,
        children=[],
        dependencies=[],
        inputs=[],
    )
    task = harness.store.task(task_id)
    assert (task.state, task.worker, task.claimed_at) == ("leased", "worker ü", harness.now())
    assert (task.expires_at, task.updated_at) == (lease.expires_at, harness.now())
    assert (task.fencing_token, task.attempts, task.failures) == (1, 1, 0)
    assert harness.counts("long").leased == 1


@pytest.mark.parametrize(
    ("heartbeat", "misses", "lease", "expires"), [(60, 3, 600, 180), (60, 3, 100, 100), (1, 1, 1, 1)]
)
def test_the_deadlines_of_a_lease(
    harness: StoreHarness, heartbeat: int, misses: int, lease: int, expires: int
) -> None:
    """A lease expires after its missed heartbeats or at its hard deadline, whichever comes first."""
    harness.queue("d", heartbeat_seconds=heartbeat, miss_limit=misses, lease_seconds=lease)
    granted = harness.leased("d")
    assert (granted.expires_at, granted.hard_expires_at) == (harness.after(expires), harness.after(lease))


def test_claim_event(harness: StoreHarness) -> None:
    """One event names the queue, the task, the worker, the token and the key."""
    key = harness.key(queues=["q"])
    task_id = harness.enqueue()
    seq = harness.seq()
    key.claim("q", "w")
    (line,) = harness.log(seq)
    assert (line.type, line.queue, line.task_id, line.worker) == ("claimed", "q", task_id, "w")
    assert (line.fencing_token, line.key_id, line.data, line.at) == (1, harness.key_id(), None, harness.now())


def test_every_claim_raises_token_and_attempts(harness: StoreHarness) -> None:
    """Each claim increments the attempts and fencing token. Only a failure increments the failures."""
    task_id = harness.enqueue()
    for number in (1, 2, 3):
        lease = harness.claim()
        assert (lease.task_id, lease.fencing_token, lease.attempts, lease.failures) == (
            task_id,
            number,
            number,
            0,
        )
        harness.store.release(task_id, number)


def test_priority_then_age_then_id(harness: StoreHarness) -> None:
    """Tasks are claimed by highest priority, then oldest, then smallest id."""
    for task_id, priority in (("m", 0), ("z", 1), ("low", -1000), ("high", 1000)):
        harness.enqueue(task_id=task_id, priority=priority)
    harness.enqueue(task_id="b")
    harness.enqueue(task_id="a")
    harness.world.pass_seconds(1)
    harness.enqueue(task_id="A", priority=0)
    harness.enqueue(task_id="y", priority=1)
    got = [harness.claim().task_id for _ in range(8)]
    assert got == ["high", "z", "y", "a", "b", "m", "A", "low"]


@pytest.mark.parametrize(
    ("filters", "got"),
    [
        ({"kinds": ["b"]}, ["b1", "b2"]),
        ({"kinds": ["a", "b", "none"]}, ["b1", "a1", "b2"]),
        ({"effect_classes": ["write-internal"]}, ["b2"]),
        ({"kinds": ["b"], "effect_classes": ["read"]}, ["b1"]),
        ({"kinds": []}, []),
        ({"effect_classes": []}, []),
        ({"kinds": ["none"]}, []),
    ],
)
def test_filters(harness: StoreHarness, filters: dict[str, Any], got: list[str]) -> None:
    """A filter selects matching tasks in the usual order. An empty filter matches nothing."""
    harness.enqueue(task_id="c1", kind="c", priority=9, effect_class="public")
    harness.enqueue(task_id="b1", kind="b", priority=5)
    harness.enqueue(task_id="a1", kind="a", priority=4)
    harness.enqueue(task_id="b2", kind="b", effect_class="write-internal")
    for task_id in got:
        assert harness.claim(**filters).task_id == task_id
    assert harness.store.claim("q", "w", **filters) is None


def test_without_filters_a_key_gets_what_it_covers(harness: StoreHarness) -> None:
    """Without filters, a claim gets exactly the kinds and effect classes that its key covers."""
    harness.enqueue(kind="other", priority=9)
    harness.enqueue(effect_class="write-internal", priority=8)
    mine = harness.enqueue()
    key = harness.key(queues=["q"], kinds=["k"], effect_classes=["read"])
    lease = key.claim("q", "w")
    assert lease is not None
    assert lease.task_id == mine
    assert key.claim("q", "w") is None
    assert harness.key().claim("q", "w", kinds=["other"]) is not None


def test_nothing_to_claim(harness: StoreHarness) -> None:
    """A claim on an empty queue writes nothing and says to retry within 30 seconds."""
    assert unchanged(harness, harness.store.claim, "q", "w") is None
    assert unchanged(harness, harness.store.claim_or_wait, "q", "w") == Empty(retry_after_seconds=30)


@pytest.mark.parametrize(
    ("due", "seconds"), [(0.000001, 1), (0.999999, 1), (1, 1), (1.25, 2), (29.5, 30), (31, 30)]
)
def test_when_to_come_back(harness: StoreHarness, due: float, seconds: int) -> None:
    """An empty response gives the whole seconds, from 1 to 30, until the next task may be due."""
    harness.enqueue(delay_seconds=due)
    assert harness.store.claim_or_wait("q", "w") == Empty(retry_after_seconds=seconds)


def test_a_lease_that_may_lapse_counts_as_due(harness: StoreHarness) -> None:
    """The next lease expiry also shortens the retry time."""
    harness.leased()
    harness.world.pass_seconds(7.5)
    assert harness.store.claim_or_wait("q", "w") == Empty(retry_after_seconds=3)


def test_a_claim_processes_overdue_work_first(harness: StoreHarness) -> None:
    """A claim first processes expired leases, retries and park timeouts, in its own queue only."""
    harness.queue("other")
    lapsed = harness.leased()
    elsewhere = harness.leased("other")
    parked = harness.leased()
    harness.store.park(parked.task_id, parked.fencing_token, "r", resume_within=LAPSE)
    delayed = harness.enqueue(delay_seconds=LAPSE)
    harness.world.pass_seconds(LAPSE)
    got = [harness.claim(worker="second").task_id for _ in range(3)]
    assert got == [lapsed.task_id, parked.task_id, delayed]
    assert harness.state(elsewhere.task_id) == "leased"
    assert harness.store.health().queues["other"].expired_leases == 1


def test_an_empty_claim_commits_overdue_work(harness: StoreHarness) -> None:
    """A claim that finds no task still commits the overdue work it processed."""
    lease = harness.leased()
    harness.world.pass_seconds(LAPSE)
    assert harness.store.claim("q", "w", kinds=["none"]) is None
    task = harness.store.task(lease.task_id)
    assert (task.state, task.failures, task.last_error) == ("ready", 1, "lease lapsed")


def test_the_same_key_gets_the_same_lease(harness: StoreHarness) -> None:
    """Repeating an idempotency key costs no second attempt, even with another worker or filter."""
    harness.enqueue()
    harness.enqueue()
    lease = harness.claim(idempotency_key="i")
    again = unchanged(harness, harness.store.claim, "q", "else", kinds=["none"], idempotency_key="i")
    assert again == lease
    harness.store.heartbeat(lease.task_id, lease.fencing_token)
    assert unchanged(harness, harness.store.claim, "q", "w", idempotency_key="i") == lease


@pytest.mark.parametrize("end", ["submit", "release", "lapse", "cancel"])
def test_once_its_lease_is_over_a_key_claims_again(harness: StoreHarness, end: str) -> None:
    """However a lease ended, its idempotency key can then claim a new one."""
    harness.enqueue(priority=5)
    harness.enqueue()
    lease = harness.claim(idempotency_key="i")
    if end == "submit":
        harness.ok(lease)
    elif end == "release":
        harness.store.release(lease.task_id, lease.fencing_token, 60)
    elif end == "cancel":
        harness.store.cancel(lease.task_id, "r")
    else:
        harness.world.pass_seconds(LAPSE)
    after = harness.claim(idempotency_key="i")
    if end == "lapse":
        assert (after.task_id, after.fencing_token) == (lease.task_id, 2)
    else:
        assert after.task_id != lease.task_id


def test_idempotency_keys_of_claims_are_apart(harness: StoreHarness) -> None:
    """An idempotency key is scoped to one API key and one queue."""
    harness.queue("other")
    for queue in ("q", "q", "q", "other"):
        harness.enqueue(queue)
    keys = harness.key(), harness.key()
    leases = [store.claim("q", "w", idempotency_key="i") for store in (harness.store, *keys)]
    leases.append(harness.claim("other", idempotency_key="i"))
    assert len({lease.task_id for lease in leases if lease}) == 4
    harness.store.submit(leases[0].task_id, 1, None, "i")  # submits have a separate key space


def test_a_claim_while_another_connection_writes(harness: StoreHarness) -> None:
    """A claim sees another process's changes: a new queue, a new task and a pause."""
    with harness.beside() as beside:
        assert harness.store.claim("q", "w") is None
        task_id = beside.enqueue(queue="q", kind="new-kind", brief={})
        assert harness.claim(kinds=["new-kind"]).task_id == task_id
        beside.enqueue(queue="q", kind="k", brief={})
        beside.pause_queue("q")
        assert harness.store.claim("q", "w") is None
        beside.resume_queue("q")
        harness.claim()


def test_empty_claims_write_nothing(harness: StoreHarness) -> None:
    """Repeated empty claims on an idle queue do not modify the database file."""
    harness.leased()
    before = dump(harness.path)
    for _ in range(20):
        assert harness.store.claim("q", "w") is None
    assert dump(harness.path) == before
