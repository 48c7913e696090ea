"""Leases: ownership, expiry, and what a former holder can still do."""

from __future__ import annotations

from tests.support.harness import StoreHarness
from tests.support.refusals import dump, refused, refused_after_lapse, unchanged


def test_q01_each_lease_expires_independently(harness: StoreHarness) -> None:
    """Q01: a lease expires even while a worker with the same name sends heartbeats for other leases."""
    harness.queue("q", heartbeat_seconds=1, miss_limit=1, lease_seconds=60)
    gone = harness.leased()
    alive = [harness.leased() for _ in range(3)]
    for _ in range(4):
        harness.world.pass_seconds(0.5)
        for lease in alive:
            harness.store.heartbeat(lease.task_id, 1)
    assert harness.store.reap() == 1
    task = harness.store.task(gone.task_id)
    assert (task.state, task.failures, task.last_error) == ("ready", 1, "lease lapsed")
    assert harness.story(gone.task_id) == ["enqueued", "claimed", "lease_lapsed", "retry_scheduled"]
    for lease in alive:
        held = harness.store.task(lease.task_id)
        assert (held.state, held.worker, held.failures) == ("leased", "w", 0)


def test_q06_heartbeats_do_not_extend_hard_deadline(harness: StoreHarness) -> None:
    """Q06: work that outlasts its lease is fenced off at the hard deadline, despite heartbeats."""
    harness.queue("q", heartbeat_seconds=60, miss_limit=3, lease_seconds=10)
    first = harness.leased()
    for _ in range(4):
        harness.world.pass_seconds(2)
        assert harness.store.heartbeat(first.task_id, 1).expires_at == first.hard_expires_at
    harness.world.pass_seconds(2)
    second = harness.claim(worker="second")
    assert (second.task_id, second.fencing_token) == (first.task_id, 2)
    for _ in range(3):
        refused(harness, "stale_lease", harness.store.heartbeat, first.task_id, 1)
        harness.world.pass_seconds(2)
    refused(harness, "stale_lease", harness.store.submit, first.task_id, 1, "late", "late")
    harness.ok(second, "in time")
    (result,) = harness.store.results(first.task_id)
    assert (result.output, result.worker, result.fencing_token) == ("in time", "second", 2)


def test_q07_token_stays_valid_across_restart(harness: StoreHarness) -> None:
    """Q07: a worker can keep using its fencing token after a restart, and guessed tokens are rejected."""
    issued = harness.store.issue_key()
    key = harness.store.as_key(issued.key)
    harness.enqueue()
    lease = key.claim("q", "w")
    assert lease is not None
    again = harness.reopened().as_key(issued.key)
    harness.world.pass_seconds(5)
    assert again.heartbeat(lease.task_id, 1).expires_at == harness.after(5)
    for guess in (2, 3, 2**53 - 1):
        refused(harness, "stale_lease", again.heartbeat, lease.task_id, guess)
        refused(harness, "stale_lease", again.submit, lease.task_id, guess, None, "i")
    assert again.submit(lease.task_id, 1, None, "i").state == "done"


def test_q08_a_split_ends_the_lease(harness: StoreHarness) -> None:
    """Q08: a split invalidates the fencing token and does not count as a failure."""
    lease = harness.leased(task_id="p")
    harness.store.split("p", 1, [{"brief": {}, "kind": "c"}, {"brief": {}, "kind": "c"}])
    refused(harness, "stale_lease", harness.store.heartbeat, "p", 1)
    refused(harness, "stale_lease", harness.store.submit, "p", 1, None, "i")
    refused(harness, "stale_lease", harness.store.split, "p", 1, [{"brief": {}}])
    refused(harness, "stale_lease", harness.store.park, "p", 1, "r")
    refused(harness, "stale_lease", harness.store.release, "p", 1)
    parent = harness.store.task("p")
    assert (parent.failures, parent.pending_children, parent.state) == (0, 2, "waiting")
    harness.world.pass_seconds(1_000)
    assert harness.store.reap() == 0
    assert harness.store.task(lease.task_id).failures == 0


def test_q12_submit_after_expiry_is_rejected(harness: StoreHarness) -> None:
    """Q12: a submit on an overdue lease expires the lease and is rejected, even on the last attempt."""
    for attempts, state in ((3, "ready"), (1, "dead")):
        harness.queue("q", max_attempts=attempts, backoff_base_seconds=30)
        lease = harness.leased(kind=state)
        harness.world.pass_seconds(10)
        refused_after_lapse(harness, "stale_lease", harness.store.submit, lease.task_id, 1, 1, f"i{state}")
        task = harness.store.task(lease.task_id)
        assert (task.state, task.failures) == (state, 1)
        assert "lease_lapsed" in harness.story(lease.task_id)
        assert harness.store.results(lease.task_id) == []


def test_q14_first_claim_after_restart_expires_leases(harness: StoreHarness) -> None:
    """Q14: the first claim after a restart expires its own queue's leases, and health reports the others."""
    harness.queue("other")
    harness.store.reap()
    reaped = harness.now()
    lapsed = [harness.leased(), harness.leased(), harness.leased("other")]
    harness.world.pass_seconds(9)
    live = harness.leased()
    harness.world.pass_seconds(1)
    harness.reopened()
    health = unchanged(harness, harness.store.health)
    assert (health.queues["q"].expired_leases, health.queues["other"].expired_leases) == (2, 1)
    got = {harness.claim(worker="second").task_id for _ in range(2)}
    assert got == {lapsed[0].task_id, lapsed[1].task_id}
    assert harness.store.claim("q", "third") is None
    health = harness.store.health()
    assert (health.queues["q"].expired_leases, health.queues["other"].expired_leases) == (0, 1)
    assert health.reaper_last_run == reaped
    assert harness.store.task(live.task_id).worker == "w"


def test_q17_only_current_holder_can_submit(harness: StoreHarness) -> None:
    """Q17: of two successive lease holders only the current one can submit, whichever tries first."""
    for order in ((1, 2), (2, 1)):
        task_id = harness.leased().task_id
        harness.world.pass_seconds(10)
        assert harness.claim(worker="second").fencing_token == 2
        for token in order:
            if token == 2:
                harness.store.submit(task_id, 2, "two", harness.name())
            else:
                refused(harness, "stale_lease", harness.store.submit, task_id, 1, "one", harness.name())
        assert [(result.output, result.fencing_token) for result in harness.store.results(task_id)] == [
            ("two", 2)
        ]


def test_q19_cancel_ends_lease_immediately(harness: StoreHarness) -> None:
    """Q19: cancelling a leased task removes the lease immediately, and nothing revives the task."""
    lease = harness.leased()
    harness.store.cancel(lease.task_id, "r")
    assert dump(harness.path)["leases"] == []
    assert (harness.counts().cancelled, harness.counts().leased) == (1, 0)
    harness.world.pass_seconds(1_000)
    assert (harness.store.reap(), harness.store.claim("q", "w")) == (0, None)
    task = harness.store.task(lease.task_id)
    assert (task.state, task.failures) == ("cancelled", 0)


def test_q22_returned_task_is_claimable_immediately(harness: StoreHarness) -> None:
    """Q22: after a timed-out park, a failure without backoff or a release, a task is claimable
    immediately.
    """
    harness.queue("q", lease_seconds=3_600, heartbeat_seconds=600, backoff_base_seconds=0)
    parked = harness.leased()
    harness.store.park(parked.task_id, 1, "r", resume_within=1)
    harness.world.pass_seconds(1)
    assert harness.claim().task_id == parked.task_id
    failed = harness.leased()
    harness.fail(failed)
    assert harness.claim().task_id == failed.task_id
    harness.store.release(failed.task_id, 2)
    assert harness.claim().task_id == failed.task_id


def test_q23_one_task_per_slot(harness: StoreHarness) -> None:
    """Q23: a scheduler that puts the time slot in the task id gets one task per slot, however often it
    fires.
    """
    slots = [f"nightly:2026-11-{day}T02:00" for day in (29, 30)]
    with harness.beside() as other:
        for slot in slots:
            for scheduler in (harness.store, other, harness.store):
                assert scheduler.enqueue(queue="q", kind="k", brief={}, task_id=slot) == slot
            harness.ok(harness.claim())
            assert unchanged(harness, other.enqueue, queue="q", kind="k", brief={}, task_id=slot) == slot
            assert harness.store.claim("q", "w") is None
    assert [task.task_id for task in harness.store.tasks().tasks] == slots
    assert [event.task_id for event in harness.log() if event.type == "enqueued"] == slots


def test_q24_delayed_work_is_not_leased_while_it_waits(harness: StoreHarness) -> None:
    """Q24: a task stays unleased during a delay or backoff that is much longer than a lease."""
    harness.queue("q", lease_seconds=1, backoff_base_seconds=900, backoff_cap_seconds=900)
    delayed = harness.enqueue(task_id="delayed", delay_seconds=900)
    harness.enqueue(task_id="failed", kind="f")
    harness.fail(harness.claim())
    due = harness.now()
    for _ in range(90):
        assert [harness.store.claim("q", f"w{number}") for number in range(8)] == [None] * 8
        harness.world.pass_seconds(10)
    got = [lease.task_id for n in range(8) if (lease := harness.store.claim("q", f"w{n}"))]
    assert sorted(got) == ["delayed", "failed"]
    assert harness.after(-900) == due
    assert (harness.store.task(delayed).attempts, harness.store.task("failed").attempts) == (1, 2)
    assert harness.store.task("failed").failures == 1


def test_q26_lost_lease_rejects_all_writes(harness: StoreHarness) -> None:
    """Q26: after a cancel or expiry, all requests of the former holder are rejected and nothing is stored."""
    for end in ("cancel", "lapse"):
        lease = harness.leased(kind=end)
        at = lease.task_id, 1
        harness.world.pass_seconds(1)
        harness.store.heartbeat(*at)
        if end == "cancel":
            harness.store.cancel(lease.task_id, "r")
        else:
            harness.world.pass_seconds(10)
            harness.store.reap()
        refused(harness, "stale_lease", harness.store.heartbeat, *at)
        refused(harness, "stale_lease", harness.store.submit, *at, "work", f"i{end}")
        refused(harness, "stale_lease", harness.store.split, *at, [{"brief": {}}])
        refused(harness, "stale_lease", harness.store.park, *at, "r")
        refused(harness, "stale_lease", harness.store.release, *at)
        assert harness.store.results(lease.task_id) == []
        assert harness.store.task(lease.task_id).children == []
