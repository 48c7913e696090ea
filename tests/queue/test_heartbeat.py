"""The `heartbeat` operation."""

from __future__ import annotations

import msgspec
import pytest

from tessera.core.errors import StaleLease
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused, refused_after_lapse


@pytest.fixture
def long(harness: StoreHarness) -> StoreHarness:
    """A harness whose leases last three seconds after each heartbeat, and ten seconds in total."""
    harness.queue("q", heartbeat_seconds=3, miss_limit=1, lease_seconds=10)
    return harness


def test_a_heartbeat_moves_the_deadline(long: StoreHarness) -> None:
    """A heartbeat restarts the lease's timeout and changes nothing else."""
    lease = long.leased()
    long.world.pass_seconds(2)
    beat = long.store.heartbeat(lease.task_id, 1)
    assert beat == msgspec.structs.replace(lease, expires_at=long.after(3))
    task = long.store.task(lease.task_id)
    assert (task.state, task.expires_at, task.claimed_at) == ("leased", beat.expires_at, lease.claimed_at)
    assert (task.updated_at, task.attempts, task.fencing_token) == (lease.claimed_at, 1, 1)
    assert long.counts().leased == 1


def test_never_past_the_hard_deadline(long: StoreHarness) -> None:
    """Heartbeats keep a lease alive exactly until its hard deadline."""
    lease = long.leased()
    for _ in range(4):
        long.world.pass_seconds(2)
        beat = long.store.heartbeat(lease.task_id, 1)
        assert beat.hard_expires_at == lease.hard_expires_at
    assert beat.expires_at == lease.hard_expires_at
    long.world.pass_seconds(1.999999)
    assert long.store.heartbeat(lease.task_id, 1).expires_at == lease.hard_expires_at
    long.world.pass_seconds(0.000001)
    refused_after_lapse(long, "stale_lease", long.store.heartbeat, lease.task_id, 1)


def test_heartbeat_event(long: StoreHarness) -> None:
    """Each heartbeat is one event with the queue, the task, the worker, the token and the key."""
    key = long.key()
    task_id = long.enqueue()
    key.claim("q", "w")
    seq = long.seq()
    key.heartbeat(task_id, 1)
    (line,) = long.log(seq)
    assert (line.type, line.queue, line.task_id, line.worker) == ("heartbeat", "q", task_id, "w")
    assert (line.fencing_token, line.key_id, line.data, line.at) == (1, long.key_id(), None, long.now())


def test_the_answer_carries_the_brief_alone(harness: StoreHarness) -> None:
    """A heartbeat response omits the lease's children, dependencies and inputs."""
    harness.enqueue(task_id="first", kind="first")
    harness.enqueue(task_id="t", depends_on=["first"])
    harness.ok(harness.claim(), {"out": 1})
    lease = harness.claim()
    harness.store.park("t", 1, "r")
    harness.store.resume("t", {"in": 1})
    lease = harness.claim()
    assert len(lease.dependencies) == len(lease.inputs) == 1
    beat = harness.store.heartbeat("t", 2)
    assert (beat.children, beat.dependencies, beat.inputs) == ([], [], [])
    assert beat.brief == {"for": "q"}


def test_a_childs_parent_is_in_every_response(harness: StoreHarness) -> None:
    """A heartbeat names the parent and the depth as the lease did."""
    lease = harness.leased()
    (child,) = harness.store.split(lease.task_id, 1, [{"brief": {}}])
    harness.claim()
    beat = harness.store.heartbeat(child, 1)
    assert (beat.parent_id, beat.depth) == (lease.task_id, 1)


def test_live_to_the_last_microsecond(long: StoreHarness) -> None:
    """A lease expires exactly at its deadline. The expiry is recorded and the heartbeat is rejected."""
    lease = long.leased()
    long.world.pass_seconds(2.999999)
    assert long.store.heartbeat(lease.task_id, 1).expires_at == long.after(3)
    long.world.pass_seconds(3)
    refused_after_lapse(long, "stale_lease", long.store.heartbeat, lease.task_id, 1)
    task = long.store.task(lease.task_id)
    assert (task.state, task.failures, task.last_error) == ("ready", 1, "lease lapsed")
    refused(long, "stale_lease", long.store.heartbeat, lease.task_id, 1)


def test_a_clock_that_is_set_back(long: StoreHarness) -> None:
    """Setting the clock back neither revives nor lengthens a lease, even after a restart."""
    lapsed = long.leased()
    live = long.leased()
    long.world.pass_seconds(2)
    beat = long.store.heartbeat(live.task_id, 1)
    long.world.pass_seconds(-3_600)
    assert long.store.heartbeat(live.task_id, 1).expires_at == beat.expires_at
    long.world.pass_seconds(1)
    with pytest.raises(StaleLease):
        long.store.heartbeat(lapsed.task_id, 1)
    long.world.pass_seconds(-3_600)
    store = long.reopened()
    refused(long, "stale_lease", store.heartbeat, lapsed.task_id, 1)
    assert store.heartbeat(live.task_id, 1).hard_expires_at == live.hard_expires_at
    long.world.pass_seconds(2.999999)
    store.heartbeat(live.task_id, 1)
    long.world.pass_seconds(3)
    with pytest.raises(StaleLease):
        store.heartbeat(live.task_id, 1)
    assert store.task(live.task_id).failures == store.task(lapsed.task_id).failures == 1


def test_a_guessed_token(harness: StoreHarness) -> None:
    """A token that has not been issued yet is rejected and changes nothing."""
    for token in [2, 3, 2**53 - 1]:
        lease = harness.leased()
        refused(harness, "stale_lease", harness.store.heartbeat, lease.task_id, token)
        assert harness.store.task(lease.task_id).expires_at == lease.expires_at


def test_an_old_token(harness: StoreHarness) -> None:
    """After the next claim, the old token is rejected for every key."""
    key = harness.key()
    harness.enqueue()
    lease = key.claim("q", "w")
    assert lease is not None
    harness.world.pass_seconds(LAPSE)
    harness.claim(worker="second")
    for store in (harness.store, key, harness.key()):
        refused(harness, "stale_lease", store.heartbeat, lease.task_id, 1)


def test_invalid_token(harness: StoreHarness) -> None:
    """A token is an integer from 1 to 2^53 - 1."""
    for token in [0, -1, 1.5, 2**53, "1", True, None, [1]]:
        lease = harness.leased()
        refused(harness, "invalid_request", harness.store.heartbeat, lease.task_id, token)


def test_malformed_task_id(harness: StoreHarness) -> None:
    """A task id is 1 to 128 characters of text."""
    for task_id in ["", "x" * 129, None, 1]:
        refused(harness, "invalid_request", harness.store.heartbeat, task_id, 1)


def test_an_unknown_task(harness: StoreHarness) -> None:
    """A task that does not exist is not found, whatever its name looks like."""
    for task_id in ["none", "x" * 128, "claim", "../t", "é", "%"]:
        harness.leased()
        refused(harness, "not_found", harness.store.heartbeat, task_id, 1)


def test_outside_the_grant(harness: StoreHarness) -> None:
    """Keys for other queues or kinds are rejected before the lease is checked."""
    harness.queue("other")
    lease = harness.leased()
    for token in (1, 2):
        for key in (harness.key(queues=["other"]), harness.key(kinds=["x"])):
            refused(harness, "forbidden", key.heartbeat, lease.task_id, token)


def test_another_keys_lease(harness: StoreHarness) -> None:
    """Only the claiming key can send a heartbeat, not even an admin key. A rejection records no expiry."""
    claiming = harness.key()
    admin = harness.key(scopes=["admin"])
    harness.enqueue()
    lease = claiming.claim("q", "w")
    assert lease is not None
    mine = harness.leased()
    for store in (harness.key(), admin):
        refused(harness, "scope_denied", store.heartbeat, lease.task_id, 1)
        refused(harness, "scope_denied", store.heartbeat, mine.task_id, 1)
    harness.store.heartbeat(lease.task_id, 1)  # the owner is exempt
    claiming.heartbeat(lease.task_id, 1)
    harness.world.pass_seconds(LAPSE)
    refused(harness, "scope_denied", admin.heartbeat, lease.task_id, 1)


def test_a_revoked_key_loses_its_lease(harness: StoreHarness) -> None:
    """A revoked key's heartbeats are rejected immediately, and its lease expires normally."""
    key = harness.key()
    harness.enqueue()
    lease = key.claim("q", "w")
    assert lease is not None
    harness.store.revoke_key(harness.key_id())
    refused(harness, "unauthorized", key.heartbeat, lease.task_id, 1)
    assert harness.state(lease.task_id) == "leased"


@pytest.mark.parametrize("end", ["submit", "split", "park", "release", "cancel"])
def test_after_the_end_of_the_lease(harness: StoreHarness, end: str) -> None:
    """However a lease ended, its token cannot revive it."""
    lease = harness.leased()
    at = lease.task_id, 1
    if end == "submit":
        harness.ok(lease)
    elif end == "split":
        harness.store.split(*at, [{"brief": {}}])
    elif end == "park":
        harness.store.park(*at, "r")
    elif end == "release":
        harness.store.release(*at)
    else:
        harness.store.cancel(lease.task_id, "r")
    refused(harness, "stale_lease", harness.store.heartbeat, *at)
