"""The `reap` operation, which processes all overdue work."""

from __future__ import annotations

import json
import threading
from contextlib import closing

import pytest

from tests.support.harness import LAPSE, StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import dump, refused


def test_a_lapse_changes_exactly_this(harness: StoreHarness) -> None:
    """An expiry ends the lease, counts a failure with a reason, and logs two events naming the holder."""
    key = harness.key()
    harness.queue("q", backoff_base_seconds=8)
    task_id = harness.enqueue()
    key.claim("q", "holder")
    seq = harness.seq()
    harness.world.pass_seconds(LAPSE)
    assert harness.store.reap() == 1
    task = harness.store.task(task_id)
    assert (task.state, task.failures, task.attempts, task.fencing_token) == ("ready", 1, 1, 1)
    assert (task.last_error, task.not_before, task.worker) == ("lease lapsed", harness.after(8), None)
    assert dump(harness.path)["leases"] == []
    lapsed, retried = harness.log(seq)
    assert (lapsed.type, lapsed.data, retried.type, retried.data) == (
        "lease_lapsed",
        None,
        "retry_scheduled",
        {"failures": 1},
    )
    for line in (lapsed, retried):
        assert (line.queue, line.task_id, line.worker, line.fencing_token) == ("q", task_id, "holder", 1)
        assert (line.key_id, line.at) == (harness.key_id(), harness.now())
    assert (harness.counts().ready, harness.counts().leased) == (1, 0)


def test_the_last_lapse_is_the_end(harness: StoreHarness) -> None:
    """On the last attempt, an expiry dead-letters the task, unblocks waiters and writes one tombstone."""
    harness.queue("q", max_attempts=2)
    harness.enqueue(task_id="t", kind="first")
    harness.enqueue(task_id="d", depends_on=["t"])
    for _ in range(2):
        harness.claim()
        harness.world.pass_seconds(LAPSE)
        assert harness.store.reap() == 1
    assert harness.story("t")[-3:] == ["claimed", "lease_lapsed", "dead_lettered"]
    assert (harness.state("t"), harness.state("d")) == ("dead", "ready")
    ((*_, value, _),) = dump(harness.path)["records"]
    assert json.loads(value)["last_error"] == "lease lapsed"
    assert json.loads(value)["failures"] == 2


def test_every_queue_and_everything_due(harness: StoreHarness) -> None:
    """One reap processes and counts expiries, retries, delays and parks in all queues, even paused ones."""
    for queue in ("a", "b", "c"):
        harness.queue(queue)
        harness.leased(queue)
        harness.parked(queue, resume_within=LAPSE)
        harness.enqueue(queue, delay_seconds=LAPSE)
    harness.store.pause_queue("b")
    harness.world.pass_seconds(LAPSE - 0.000001)
    assert harness.store.reap() == 0
    harness.world.pass_seconds(0.000001)
    assert harness.store.reap() == 9
    assert harness.store.reap() == 0
    for queue in ("a", "b", "c"):
        assert harness.counts(queue).ready == 3


def test_the_run_is_recorded(harness: StoreHarness) -> None:
    """Health shows when the reaper last ran, also when it found nothing to do."""
    assert harness.store.health().reaper_last_run is None
    harness.store.reap()
    assert harness.store.health().reaper_last_run == harness.now()
    harness.world.pass_seconds(5)
    assert harness.store.reap() == 0
    assert harness.store.health().reaper_last_run == harness.now()


def test_nothing_due_changes_nothing_else(harness: StoreHarness) -> None:
    """A reap with nothing to do records only its run time and logs no event."""
    harness.leased()
    before = dump(harness.path)
    seq = harness.seq()
    harness.store.reap()
    after = dump(harness.path)
    del before["meta"], after["meta"]
    assert (after, harness.seq()) == (before, seq)


@pytest.mark.costly
@pytest.mark.parametrize("number", [99, 100, 101, 250])
def test_a_reap_spans_several_transactions(harness: StoreHarness, number: int) -> None:
    """A reap uses as many bounded transactions as it needs, and counts each item once."""
    for _ in range(number):
        harness.enqueue()
        harness.claim()
    harness.world.pass_seconds(LAPSE)
    assert harness.store.health().queues["q"].expired_leases == number
    assert harness.store.reap() == number
    assert harness.counts().ready == number
    assert [line.type for line in harness.log()].count("lease_lapsed") == number


def test_more_than_one_turn_holds(harness: StoreHarness) -> None:
    """A backlog too large for one engine turn is processed over several, for both a claim and a reap."""
    for _ in range(1_150):
        harness.enqueue(delay_seconds=5)
    harness.world.pass_seconds(5)
    harness.claim()
    assert harness.store.reap() == 0
    assert (harness.counts().ready, harness.counts().leased) == (1_149, 1)


def test_simultaneous_dead_letters_release_their_waiter_once(harness: StoreHarness) -> None:
    """A task waiting for several tasks that die together is unblocked exactly once."""
    harness.queue("q", max_attempts=1)
    first = [harness.enqueue(kind="first") for _ in range(5)]
    harness.enqueue(task_id="d", depends_on=first)
    for _ in first:
        harness.claim()
    harness.world.pass_seconds(LAPSE)
    assert harness.store.reap() == 5
    task = harness.store.task("d")
    assert (task.state, task.pending_deps) == ("ready", 0)
    assert harness.story("d") == ["enqueued", "dependencies_met"]


@pytest.mark.parametrize(
    "damage",
    [
        "update tasks set state = 3 where task_id = 'held'; update counts set leased = 0, done = 1",
        "update tasks set state = 0 where task_id = 'held'; update counts set leased = 0, ready = 2",
        "update leases set serial = 999",
        "update tasks set due = 1 where task_id = 'held'",
        "update tasks set state = 5 where task_id = 'parked'; update counts set waiting = 0, cancelled = 1",
    ],
)
def test_damage_does_not_stop_time(harness: StoreHarness, damage: str) -> None:
    """A corrupt lease or timer is skipped. Other overdue work and claims proceed, and nothing loops."""
    for queue in ("q", "r"):
        harness.queue(queue)
    harness.enqueue(task_id="held", priority=2)
    harness.enqueue(task_id="parked", priority=1)
    held = harness.claim()
    parked = harness.claim()
    assert (held.task_id, parked.task_id) == ("held", "parked")
    harness.store.park("parked", parked.fencing_token, "why", LAPSE)
    harness.enqueue(task_id="late", delay_seconds=LAPSE, priority=3)
    harness.enqueue("r", task_id="other", delay_seconds=LAPSE)
    with closing(open_sqlite(harness.path)) as connection:
        connection.execute(damage + " where queue = 1" * (";" in damage))
    harness.world.pass_seconds(LAPSE)
    done: list[object] = []
    work = threading.Thread(
        target=lambda: done.extend(
            (harness.store.reap(), harness.claim().task_id, harness.claim("r").task_id)
        ),
        daemon=True,
    )
    work.start()
    work.join(120)
    assert done[1:] == ["late", "other"]


def test_only_an_admin_key_reaps(harness: StoreHarness) -> None:
    """A key without the admin scope cannot reap."""
    harness.leased()
    harness.world.pass_seconds(LAPSE)
    refused(harness, "scope_denied", harness.key().reap)
    assert harness.key(scopes=["admin"], queues=["other"]).reap() == 1
