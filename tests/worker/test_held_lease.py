"""`HeldLease`, with a fake clock and simulated outages."""

from __future__ import annotations

from asyncio import run
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tessera import models
from tessera.client import AsyncTessera
from tessera.core.errors import Unavailable
from tessera.worker.batches import HeartbeatBatcher, ResultBatcher
from tessera.worker.held_lease import HeldLease, LeaseStatus, Link
from tessera.worker.lease_ending import LeaseEnding
from tessera.worker.link import SharedTimer, StoreClock
from tessera.worker.outcomes import Release
from tessera.worker.store_access import ThreadedTransport


@pytest.fixture
def held(world, store, outage) -> Iterator[HeldLease]:
    store.enqueue(queue="q", kind="k", brief={})
    clock = StoreClock()
    sent_us = world.elapsed_us
    lease = store.claim("q", "w")
    assert isinstance(lease, models.Lease)
    clock.observe(sent_us, lease.claimed_at)
    with ThreadPoolExecutor(1) as threads:
        view = AsyncTessera(ThreadedTransport(outage, threads))
        results = ResultBatcher(view, lambda slots: None)
        heartbeats = HeartbeatBatcher(view)
        yield HeldLease(Link(view, results, heartbeats, world.runtime(), clock, SharedTimer()), lease)


def test_heartbeats_come_at_half_their_interval(held) -> None:
    """The next heartbeat is due after half of the queue's interval."""
    assert run(held.heartbeat()) == (LeaseStatus.LIVE, 2)


def test_lease_counts_as_live_until_just_before_its_deadline(world, held, outage) -> None:
    """During an outage, the lease counts as live until a fifth of a heartbeat interval before its expiry."""
    world.pass_seconds(6)
    assert run(held.heartbeat())[0] is LeaseStatus.LIVE
    outage.times = 2

    world.pass_seconds(7.1)
    assert run(held.heartbeat())[0] is LeaseStatus.UNKNOWN
    world.pass_seconds(0.1)
    assert run(held.heartbeat())[0] is LeaseStatus.EXPIRED


def test_expired_lease_was_not_handed_back(world, held) -> None:
    """An expired lease is lost, not handed back."""
    world.pass_seconds(8)

    assert run(held.heartbeat())[0] is LeaseStatus.LOST
    assert not run(LeaseEnding(held).was_handed_back())


def test_cancelled_lease_was_not_handed_back(store, held) -> None:
    """A cancelled task's lease was not handed back."""
    store.cancel(held.lease.task_id, "why not")

    assert not run(LeaseEnding(held).was_handed_back())


@pytest.mark.parametrize("resumed", [False, True])
def test_parked_lease_was_handed_back(store, held, resumed) -> None:
    """A parked task counts as handed back, even if another worker has claimed it since."""
    store.park(held.lease.task_id, 1, "why")
    if resumed:
        store.resume(held.lease.task_id, None)
        store.claim("q", "other")

    assert run(held.heartbeat())[0] is LeaseStatus.LOST
    assert run(LeaseEnding(held).was_handed_back())


def test_failed_submit_was_handed_back(store, held) -> None:
    """A failure submitted under the lease's token counts as handed back."""
    store.submit(held.lease.task_id, 1, None, "key", ok=False)

    assert run(LeaseEnding(held).was_handed_back())


def test_unavailable_store_means_lost(held, outage) -> None:
    """If the store is unavailable, the lease does not count as handed back."""
    outage.times = 1

    assert not run(LeaseEnding(held).was_handed_back())


def test_submit_is_retried_through_an_outage(held, outage, store) -> None:
    """A submit whose response was lost is retried while the lease may be live, and is stored once."""
    outage.times = 30
    outage.lose_responses = True

    receipt = run(LeaseEnding(held).submit(True, {"n": 1}, None))

    assert receipt.replayed
    assert len(store.results(held.lease.task_id)) == 1


def test_submit_gives_up_when_the_lease_expires(world, held, outage) -> None:
    """An outage that outlasts the lease raises `Unavailable` after a minimum number of tries."""
    outage.times = 9
    world.pass_seconds(8)

    with pytest.raises(Unavailable):
        run(LeaseEnding(held).submit(True, None, None))
    assert outage.times == 9 - 5


def test_release_counts_no_failure(held, store) -> None:
    """A released task is ready again, with no failure counted."""
    run(LeaseEnding(held).release(Release()))

    task = store.task(held.lease.task_id)
    assert (task.state, task.failures) == ("ready", 0)


def test_silent_work_is_told_which_limit_it_reached(world, held) -> None:
    while run(held.heartbeat())[0] is LeaseStatus.LIVE:
        assert LeaseEnding(held).why_lost() is None
        world.pass_seconds(4)

    assert not run(LeaseEnding(held).was_handed_back())
    assert "`lease_seconds`" in LeaseEnding(held).why_lost()


def test_active_work_gets_a_renewed_lease(world, store, held, outage) -> None:
    """Only work that reported progress gets a renewal, and its result is accepted even if the renewal's
    response was lost.
    """
    for _ in range(149):  # until four seconds before the hard deadline
        world.pass_seconds(4)
        assert run(held.heartbeat())[0] is LeaseStatus.LIVE
    assert store.task(held.lease.task_id).fencing_token == 1

    held.report_progress({"progress": "page 9"})
    outage.only = ("heartbeat",)
    outage.times = 1
    outage.lose_responses = True
    assert run(held.heartbeat())[0] is LeaseStatus.UNKNOWN
    world.pass_seconds(6)

    receipt = run(LeaseEnding(held).submit(True, "all pages", None))
    assert (receipt.fencing_token, receipt.state) == (2, "done")
    task = store.task(receipt.task_id)
    assert (task.attempts, task.failures) == (1, 0)


@pytest.mark.costly
def test_a_handler_that_reports_once_and_then_hangs_times_out(world, held) -> None:
    held.report_progress({"progress": "page 1"})
    for _ in range(1_500):  # five times the lease's duration
        status, pause = run(held.heartbeat())
        if status is not LeaseStatus.LIVE:
            break
        world.pass_seconds(pause + 0.01)

    assert status is LeaseStatus.TIMED_OUT


def test_progress_survives_a_failed_heartbeat(store, held, outage) -> None:
    held.report_progress({"progress": "page 1", "fraction": 0.1})
    outage.times = 1
    assert run(held.heartbeat())[0] is LeaseStatus.UNKNOWN
    held.report_progress({"fraction": 0.2})
    run(held.heartbeat())

    progress = store.handover(held.lease.task_id).progress
    assert (progress.line, progress.fraction) == ("page 1", 0.2)


def test_invalid_progress_does_not_prevent_a_renewal(world, held) -> None:
    for _ in range(149):  # until four seconds before the hard deadline
        world.pass_seconds(4)
        run(held.heartbeat())
    held.report_progress({"fraction": 7})
    run(held.heartbeat())

    assert held.lease.fencing_token == 2
