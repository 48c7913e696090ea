"""T04: a lease expires without heartbeats, and heartbeats extend it only up to its hard deadline."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from conformance.audit import audit
from conformance.bench import PAST_SHORT, SHORT, Bench, seconds_between


def test_expired_lease_returns_the_task_with_a_higher_token(bench: Bench) -> None:
    """After missed heartbeats, the next claim gets the task with one more failure and a higher token."""
    queue = bench.queue(**SHORT)
    task_id = bench.enqueue(queue, brief={"read": "me"})
    first = bench.claim(queue, "first")
    assert (first.fencing_token, first.attempts, first.failures) == (1, 1, 0)
    bench.pass_seconds(PAST_SHORT)
    bench.lengthen(queue)
    second = bench.claim(queue, "second")
    assert (second.task_id, second.brief) == (task_id, {"read": "me"})
    assert second.fencing_token > first.fencing_token
    assert (second.attempts, second.failures) == (2, 1)
    assert bench.task(task_id).last_error == "lease lapsed"
    assert bench.client.results(task_id) == []
    assert bench.ok(second).state == "done"
    assert bench.story(task_id) == [
        "enqueued",
        "claimed",
        "lease_lapsed",
        "retry_scheduled",
        "claimed",
        "submitted",
    ]
    assert bench.last(task_id, "lease_lapsed").worker == "first"
    audit(bench)


def test_reaper_expires_a_lease_without_a_claim(bench: Bench) -> None:
    """A reap returns an unresponsive worker's task to its queue exactly once."""
    queue = bench.queue(**SHORT)
    task_id = bench.enqueue(queue)
    bench.claim(queue)
    bench.pass_seconds(PAST_SHORT)
    bench.client.reap()
    bench.client.reap()
    view = bench.task(task_id)
    assert (view.state, view.failures, view.attempts, view.fencing_token) == ("ready", 1, 1, 1)
    assert bench.counts(queue) == {"ready": 1}
    assert bench.story(task_id).count("lease_lapsed") == 1
    audit(bench)


def test_heartbeats_extend_a_lease(bench: Bench) -> None:
    """A worker that sends heartbeats keeps its lease beyond the original expiry time."""
    queue = bench.queue(heartbeat_seconds=1, miss_limit=3)
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    expires_at = lease.expires_at
    for _ in range(2):
        bench.pass_seconds(2)
        kept = bench.client.heartbeat(task_id, lease.fencing_token)
        assert kept.expires_at > expires_at
        assert (kept.fencing_token, kept.hard_expires_at) == (lease.fencing_token, lease.hard_expires_at)
        assert (kept.children, kept.dependencies, kept.inputs) == ([], [], [])
        expires_at = kept.expires_at
    bench.idle(queue)
    bench.client.reap()
    assert bench.task(task_id).expires_at == expires_at
    assert bench.ok(lease).state == "done"
    view = bench.task(task_id)
    assert (view.attempts, view.failures) == (1, 0)
    audit(bench)


def test_heartbeats_do_not_extend_the_hard_deadline(bench: Bench) -> None:
    """Heartbeats extend a lease up to its hard deadline, and then it expires."""
    queue = bench.queue(heartbeat_seconds=1, miss_limit=3, lease_seconds=4)
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    assert seconds_between(lease.claimed_at, lease.expires_at) == 3
    assert seconds_between(lease.claimed_at, lease.hard_expires_at) == 4
    bench.pass_seconds(2)
    assert bench.client.heartbeat(task_id, lease.fencing_token).expires_at == lease.hard_expires_at
    bench.pass_seconds(1)
    assert bench.client.heartbeat(task_id, lease.fencing_token).expires_at == lease.hard_expires_at
    bench.pass_seconds(1.3)
    with bench.refused("stale_lease"):
        bench.client.heartbeat(task_id, lease.fencing_token)
    assert bench.task(task_id).failures == 1
    audit(bench)


@pytest.mark.parametrize(
    ("heartbeat", "misses", "cap", "ends_after"),
    [(60, 3, 600, 180), (60, 10, 300, 300), (1, 1, 3_600, 1), (600, 10, 1, 1)],
)
def test_lease_expires_at_the_earlier_deadline(
    bench: Bench, heartbeat: int, misses: int, cap: int, ends_after: int
) -> None:
    """A new lease expires at its heartbeat timeout or its hard deadline, whichever comes first."""
    queue = bench.queue(heartbeat_seconds=heartbeat, miss_limit=misses, lease_seconds=cap)
    bench.enqueue(queue)
    lease = bench.claim(queue)
    assert seconds_between(lease.claimed_at, lease.expires_at) == ends_after
    assert seconds_between(lease.claimed_at, lease.hard_expires_at) == cap
    assert lease.heartbeat_seconds == heartbeat


def test_leases_of_one_worker_expire_independently(bench: Bench) -> None:
    """A worker that sends heartbeats for only one of its two leases loses the other."""
    queue = bench.queue(heartbeat_seconds=1, miss_limit=3)
    forgotten, kept = bench.enqueue(queue), bench.enqueue(queue)
    leases = {lease.task_id: lease for lease in (bench.claim(queue, "twin"), bench.claim(queue, "twin"))}
    bench.pass_seconds(2)
    bench.client.heartbeat(kept, leases[kept].fencing_token)
    bench.pass_seconds(1.5)
    bench.client.reap()
    assert (bench.state(forgotten), bench.task(forgotten).failures) == ("ready", 1)
    assert (bench.state(kept), bench.task(kept).failures) == ("leased", 0)
    audit(bench)


@pytest.mark.parametrize("operation", ["heartbeat", "submit", "split", "park", "release"])
def test_operation_on_an_expired_lease_is_rejected(bench: Bench, operation: str) -> None:
    """Any operation on an expired lease records the expiry first and then fails with `stale_lease`."""
    queue = bench.queue(**SHORT)
    task_id = bench.enqueue(queue)
    token = bench.claim(queue).fencing_token
    operations: dict[str, Callable[[], object]] = {
        "heartbeat": lambda: bench.client.heartbeat(task_id, token),
        "submit": lambda: bench.client.submit(task_id, token, {"late": True}, bench.name("k")),
        "split": lambda: bench.client.split(task_id, token, [{"brief": {}}]),
        "park": lambda: bench.client.park(task_id, token, "too late"),
        "release": lambda: bench.client.release(task_id, token),
    }
    bench.pass_seconds(PAST_SHORT)
    for _ in range(2):
        with bench.refused("stale_lease"):
            operations[operation]()
    view = bench.task(task_id)
    assert (view.state, view.failures, view.parks, view.children) == ("ready", 1, 0, [])
    assert bench.client.results(task_id) == []
    assert bench.story(task_id) == ["enqueued", "claimed", "lease_lapsed", "retry_scheduled"]
    audit(bench)


def test_new_settings_apply_at_the_next_heartbeat(bench: Bench) -> None:
    """A heartbeat uses the queue's current settings, but the hard deadline is fixed at claim time."""
    queue = bench.queue(heartbeat_seconds=60, miss_limit=1, lease_seconds=600)
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    assert seconds_between(lease.claimed_at, lease.expires_at) == 60
    bench.client.define_queue(queue, miss_limit=10, lease_seconds=3_600)
    kept = bench.client.heartbeat(task_id, lease.fencing_token)
    assert seconds_between(kept.claimed_at, kept.expires_at) > 60
    assert kept.expires_at <= kept.hard_expires_at == lease.hard_expires_at
    audit(bench)
