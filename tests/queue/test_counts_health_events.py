"""The `backlog`, `counts`, `health` and `events` operations."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tessera.core.names import EVENT_TYPES, VERSION
from tessera.queue.models import Backlog, QueueCounts, QueueHealth
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused, unchanged


def one_of_each(harness: StoreHarness) -> None:
    """Create one task in each state in the queue `q`."""
    harness.queue("q", max_attempts=1)
    harness.ok(harness.leased())
    harness.dead()
    harness.store.cancel(harness.enqueue(), "r")
    harness.parked()
    harness.leased()
    harness.enqueue()


def test_counts(harness: StoreHarness) -> None:
    """Counts cover all six states of every queue, and include a recount only on request."""
    one_of_each(harness)
    harness.queue("empty")
    answer = unchanged(harness, harness.store.counts)
    assert answer.queues == {"empty": QueueCounts(), "q": QueueCounts(1, 1, 1, 1, 1, 1)}
    assert (answer.as_of, answer.recount, answer.agree) == (harness.now(), msgspec.UNSET, msgspec.UNSET)
    recounted = unchanged(harness, harness.store.counts, recount=True)
    assert (recounted.queues, recounted.recount, recounted.agree) == (answer.queues, answer.queues, True)
    assert harness.key(queues=["empty"]).counts().queues == answer.queues


def test_invalid_recount(harness: StoreHarness) -> None:
    """`recount` is a boolean."""
    for recount in [None, 1, "true", []]:
        refused(harness, "invalid_request", harness.store.counts, recount)


def test_health(harness: StoreHarness) -> None:
    """Health shows the version, the time, the reaper's last run, and each queue's counts and lateness."""
    one_of_each(harness)
    harness.queue("empty")
    harness.store.reap()
    reaped = harness.now()
    harness.world.pass_seconds(LAPSE + 0.5)
    health = unchanged(harness, harness.store.health)
    assert (health.db_ok, health.version, health.time) == (True, VERSION, harness.now())
    assert health.reaper_last_run == reaped
    assert health.queues == {
        "empty": QueueHealth(0, 0, 0, 0, 0, 0, None, 0),
        "q": QueueHealth(1, 1, 1, 1, 1, 1, LAPSE + 0.5, 1),
    }
    assert harness.key().health() == health


def test_the_oldest_that_could_be_claimed(harness: StoreHarness) -> None:
    """The age is that of the oldest currently claimable task of any priority, ignoring delayed tasks."""
    late = harness.enqueue(delay_seconds=30)
    harness.world.pass_seconds(10)
    low = harness.enqueue(priority=-5)
    harness.world.pass_seconds(10)
    harness.enqueue(priority=5)
    assert harness.store.health().queues["q"].oldest_ready_age_seconds == 10
    harness.store.cancel(low, "r")
    assert harness.store.health().queues["q"].oldest_ready_age_seconds == 0
    harness.world.pass_seconds(10)
    assert harness.store.health().queues["q"].oldest_ready_age_seconds == 10
    assert harness.state(late) == "ready"
    harness.world.pass_seconds(5)
    assert harness.store.health().queues["q"].oldest_ready_age_seconds == 15


def test_the_age_counts_from_when_a_task_could_be_claimed(harness: StoreHarness) -> None:
    """A task's age counts from the end of its delay, backoff or wait, or from its release.

    It does so even before the overdue work is processed, and the oldest task need not be next in line.
    """
    harness.queue("q", backoff_base_seconds=20, backoff_cap_seconds=20)

    def age() -> float | None:
        return harness.store.health().queues["q"].oldest_ready_age_seconds

    harness.enqueue(task_id="first", delay_seconds=30)
    harness.enqueue(task_id="second", depends_on=["first"])
    harness.world.pass_seconds(35)
    assert age() == 5
    harness.store.reap()
    assert age() == 5
    lease = harness.claim()
    harness.world.pass_seconds(5)
    harness.store.submit(lease.task_id, lease.fencing_token, {}, "a")
    harness.world.pass_seconds(2)
    assert age() == 2
    lease = harness.claim()
    harness.enqueue(task_id="third")
    harness.world.pass_seconds(3)
    harness.store.release(lease.task_id, lease.fencing_token)
    harness.world.pass_seconds(1)
    assert age() == 4
    lease = harness.claim()
    assert lease.task_id == "second"
    harness.store.cancel("third", "r")
    harness.store.submit(lease.task_id, lease.fencing_token, None, "b", ok=False, error="no")
    assert age() is None
    harness.world.pass_seconds(50)
    harness.store.reap()
    assert 30 <= (age() or 0) < 50


def test_an_event_has_every_field(harness: StoreHarness) -> None:
    """An event has a number, a time, a type and its subjects. Unused fields are null."""
    (line,) = harness.store.events()
    assert (line.seq, line.type, line.queue, line.at) == (1, "queue_defined", "q", harness.now())
    assert (line.task_id, line.worker, line.fencing_token, line.key_id, line.data) == (None,) * 5


@pytest.mark.costly
@pytest.mark.parametrize("limit", [1, 2, 7, 10_000])
def test_pages_of_the_log(harness: StoreHarness, limit: int) -> None:
    """Event pages have no gaps, numbers increase, and the last page is empty."""
    for _ in range(20):
        harness.enqueue()
    seen: list[int] = []
    while page := unchanged(harness, harness.store.events, after=seen[-1] if seen else 0, limit=limit):
        assert len(page) <= limit
        seen += [line.seq for line in page]
    assert seen == sorted(set(seen))
    assert len(seen) == 21
    assert harness.store.events(after=2**53 - 1) == []


@pytest.mark.costly
def test_a_page_of_ten_thousand(harness: StoreHarness) -> None:
    """A page has up to 10,000 events, and 100 by default."""
    harness.queue("big", lease_seconds=3_600, heartbeat_seconds=600)
    harness.leased("big", task_id="root")
    for _ in range(101):
        lease = harness.store.claim("big", "w")
        task_id, token = ("root", 1) if lease is None else (lease.task_id, lease.fencing_token)
        harness.store.split(task_id, token, [{"brief": {}}] * 99)
    assert len(harness.store.events(limit=10_000)) == 10_000
    assert len(harness.store.events()) == 100
    refused(harness, "invalid_request", harness.store.events, limit=10_001)


NO_PAGES: list[Any] = [
    {"limit": 0}, {"limit": -1}, {"limit": 1.5}, {"after": -1}, {"after": 2**53}, {"after": "1"},
]  # fmt: skip


def test_invalid_page(harness: StoreHarness) -> None:
    """`after` must be from 0 to 2^53 - 1, and `limit` at least 1."""
    for ask in NO_PAGES:
        refused(harness, "invalid_request", harness.store.events, **ask)


def test_only_an_admin_key_reads_the_log(harness: StoreHarness) -> None:
    """The event log covers every queue, and any admin key can read it."""
    refused(harness, "scope_denied", harness.key(scopes=["store"]).events)
    assert len(harness.key(scopes=["admin"], queues=["other"]).events()) == 3


def test_a_rejection_is_no_event(harness: StoreHarness) -> None:
    """A rejected request logs no event."""
    seq = harness.seq()
    refused(harness, "invalid_request", harness.store.events, limit=0)
    refused(harness, "invalid_request", harness.store.counts, recount="yes")
    assert harness.seq() == seq


def test_no_document_is_in_the_log(harness: StoreHarness) -> None:
    """The event log never contains briefs, outputs, errors, reasons, inputs or secrets."""
    harness.queue("q", max_attempts=1)
    key = harness.key(scopes=["admin"])
    secret = harness.store.issue_key(name="hush-label").key
    harness.enqueue(task_id="t", brief={"hush-brief": "hush-brief"})
    key.claim("q", "w", idempotency_key="hush-claim-key")
    key.park("t", 1, "hush-reason", input_schema={"title": "hush-schema"})
    harness.store.resume("t", {"hush-input": "hush-input"})
    key.claim("q", "w")
    key.submit("t", 2, {"hush-output": 1}, "hush-submit-key", ok=False, error="hush-error")
    harness.store.cancel(harness.enqueue(), "hush-cancel")
    log = msgspec.json.encode(harness.log()).decode()
    assert "hush" not in log
    assert secret not in log
    assert {line.type for line in harness.log()} <= set(EVENT_TYPES)


def test_a_backlog(harness: StoreHarness) -> None:
    """The backlog splits unfinished tasks by what they wait for, and counts up to 1,000 parked tasks."""
    harness.parked()
    harness.leased()
    harness.enqueue(delay_seconds=60)
    harness.enqueue(depends_on=[harness.enqueue()])
    assert harness.store.backlog("q") == Backlog("q", ready=2, leased=1, waiting=1, parked=1)
    refused(harness, "invalid_request", harness.store.backlog, "Q")
    refused(harness, "not_found", harness.store.backlog, "other")
    refused(harness, "forbidden", harness.key(queues=["other"]).backlog, "q")
