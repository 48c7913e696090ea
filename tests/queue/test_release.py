"""The `release` operation."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tessera.queue.models import Lease
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused, refused_after_lapse

DAYS_30 = 30 * 24 * 3_600


def test_the_full_response(harness: StoreHarness, lease: Lease) -> None:
    """The task is ready immediately and keeps its attempt count, with no failure counted."""
    before = harness.store.task("t")
    harness.world.pass_seconds(1)
    view = harness.store.release("t", 1)
    assert view == harness.store.task("t")
    assert view == msgspec.structs.replace(
        before, state="ready", worker=None, claimed_at=None, expires_at=None, updated_at=harness.now()
    )
    assert (view.failures, view.attempts, view.last_error) == (0, 1, None)
    assert (harness.counts().ready, harness.counts().leased) == (1, 0)
    assert harness.claim().fencing_token == 2


def test_release_event(harness: StoreHarness) -> None:
    """One event names the lease that ended and the key."""
    key = harness.key()
    task_id = harness.enqueue()
    key.claim("q", "w")
    seq = harness.seq()
    key.release(task_id, 1)
    (line,) = harness.log(seq)
    assert (line.type, line.queue, line.task_id, line.worker) == ("released", "q", task_id, "w")
    assert (line.fencing_token, line.key_id, line.data) == (1, harness.key_id(), None)


def test_a_delay(harness: StoreHarness, lease: Lease) -> None:
    """A released task may be claimed again after its delay, and not a microsecond before."""
    assert harness.store.release("t", 1, 2.5).not_before == harness.after(2.5)
    harness.world.pass_seconds(2.499999)
    assert harness.store.claim("q", "w") is None
    harness.world.pass_seconds(0.000001)
    assert harness.claim().failures == 0


def test_releasing_costs_no_failure_however_often(harness: StoreHarness) -> None:
    """Releasing a task 100 times counts no failure."""
    harness.queue("q", max_attempts=1)
    harness.enqueue(task_id="t")
    for token in range(1, 101):
        harness.claim()
        harness.store.release("t", token)
    task = harness.store.task("t")
    assert (task.state, task.failures, task.attempts, task.fencing_token) == ("ready", 0, 100, 100)


@pytest.mark.parametrize("delay", [0, 1.5, DAYS_30])
def test_the_bounds_of_a_delay(harness: StoreHarness, lease: Lease, delay: float) -> None:
    """A delay can be from 0 to 30 days."""
    assert harness.store.release("t", 1, delay).not_before == (harness.after(delay) if delay else None)


NO_DELAYS: list[Any] = [-1, -0.001, DAYS_30 + 0.001, float("inf"), float("nan"), "1", None, True]


def test_invalid_delay(harness: StoreHarness, lease: Lease) -> None:
    """Negative delays, more than 30 days and non-numbers are rejected."""
    for delay in NO_DELAYS:
        refused(harness, "invalid_request", harness.store.release, "t", 1, delay)


def test_an_unknown_task(harness: StoreHarness, lease: Lease) -> None:
    """A task that does not exist is not found."""
    refused(harness, "not_found", harness.store.release, "none", 1)


def test_outside_the_grant(harness: StoreHarness, lease: Lease) -> None:
    """Keys for other queues or kinds cannot release the task."""
    refused(harness, "forbidden", harness.key(queues=["other"]).release, "t", 1)
    refused(harness, "forbidden", harness.key(kinds=["x"]).release, "t", 1)


def test_another_keys_lease(harness: StoreHarness, lease: Lease) -> None:
    """Only the claiming key can release the task."""
    refused(harness, "scope_denied", harness.key(scopes=["admin"]).release, "t", 1)


def test_a_lease_that_is_not_live(harness: StoreHarness, lease: Lease) -> None:
    """Guessed, expired and ended leases cannot be released, and an expiry still counts as a failure."""
    refused(harness, "stale_lease", harness.store.release, "t", 2)
    harness.world.pass_seconds(LAPSE)
    refused_after_lapse(harness, "stale_lease", harness.store.release, "t", 1)
    assert harness.store.task("t").failures == 1
    harness.claim()
    harness.store.release("t", 2)
    refused(harness, "stale_lease", harness.store.release, "t", 2)
