"""`reclaim` returns a task to a worker that survived an outage."""

from __future__ import annotations

import pytest

from tessera.core.errors import StaleLease
from tessera.testing import World
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused


@pytest.fixture(autouse=True)
def long_leases(harness: StoreHarness) -> None:
    harness.queue("q", lease_seconds=600)


@pytest.mark.parametrize("max_crashes", [0, 2])
def test_worker_continues_after_outages(harness: StoreHarness, world: World, max_crashes: int) -> None:
    store = harness.store
    store.define_queue("q", max_crashes=max_crashes, backoff_base_seconds=30)
    first = harness.leased(task_id="t")
    world.pass_seconds(1)
    live = store.reclaim("t", 1)
    assert (live.fencing_token, live.expires_at) == (1, harness.after(LAPSE))

    world.pass_seconds(60)
    assert store.reclaim("t", 1) == store.reclaim("t", 1)
    world.pass_seconds(60)  # both responses were lost
    assert store.claim("q", "other") is None
    lease = store.reclaim("t", 1)

    assert (lease.fencing_token, lease.worker, lease.failures) == (3, "w", 0 if max_crashes else 2)
    refused(harness, "stale_lease", harness.ok, first)
    harness.ok(lease)
    refused(harness, "stale_lease", store.reclaim, "t", 1)
    assert harness.counts().done == 1
    assert store.verify().ok


@pytest.mark.parametrize("event", ["claimed", "released", "cancelled", "edited", "expired", "capped"])
def test_too_late(harness: StoreHarness, world: World, event: str) -> None:
    store = harness.store
    store.define_queue("q", lease_seconds=10 if event == "capped" else 600)
    harness.leased(task_id="t", cancel_after_seconds=100)
    world.pass_seconds(LAPSE)
    store.reap()
    match event:
        case "claimed":
            harness.claim()
        case "released":
            store.release("t", harness.claim().fencing_token)
        case "cancelled":
            store.cancel("t", "not needed")
        case "edited":
            store.edit_tasks(["t"], brief={"other": "input"})
        case "expired":
            world.pass_seconds(100)
    with pytest.raises(StaleLease):
        store.reclaim("t", 1)


@pytest.mark.parametrize("limit", ["lock", "queue", "resource", "shared"])
def test_limits_and_locks_apply(harness: StoreHarness, world: World, limit: str) -> None:
    store = harness.store
    needs = {"alone" if limit == "lock" else "uses": ["db"]}
    store.define_queue("q", backoff_base_seconds=30)
    if limit == "shared":
        store.define_shared_limit("db", at_once=1)
    elif limit != "lock":
        store.define_limit("q", resource="db" if limit == "resource" else None, at_once=1)
    harness.leased(task_id="t", **needs)
    world.pass_seconds(LAPSE)
    other = harness.leased(**needs)
    last = harness.enqueue(task_id="u", **needs)
    with pytest.raises(StaleLease):
        store.reclaim("t", 1)

    harness.ok(other)
    lease = store.reclaim("t", 1)
    assert store.claim("q", "w") is None
    assert store.verify().ok
    harness.ok(lease)
    assert harness.claim().task_id == last


@pytest.mark.parametrize(("max_crashes", "alone"), [(1, []), (4, ["db"])])
def test_outage_costs_neither_lock_nor_last_chance(
    harness: StoreHarness, world: World, max_crashes: int, alone: list[str]
) -> None:
    harness.store.define_queue("q", max_crashes=max_crashes, backoff_base_seconds=5)
    harness.leased(task_id="t", alone=alone)
    if alone:
        harness.enqueue(alone=alone)
    for _ in range(2):
        world.pass_seconds(60)
        assert harness.store.claim("q", "other") is None
        world.pass_seconds(9)
        assert harness.store.reclaim("t", 1).failures == 0
    assert harness.store.verify().ok


@pytest.mark.parametrize("seconds", [0, LAPSE])
def test_another_key_replaces_only_a_revoked_one(harness: StoreHarness, world: World, seconds: float) -> None:
    issued = harness.store.issue_key()
    new = harness.key()
    harness.enqueue(task_id="t")
    harness.store.as_key(issued.key).claim("q", "w")
    world.pass_seconds(seconds)
    refused(harness, "scope_denied", new.reclaim, "t", 1)
    harness.store.revoke_key(issued.grant.key_id)
    refused(harness, "forbidden", harness.key(queues=["other"]).reclaim, "t", 1)
    refused(harness, "not_found", new.reclaim, "absent", 1)
    refused(harness, "invalid_request", new.reclaim, "t", -1)

    assert [new.reclaim("t", 1).fencing_token for _ in range(2)] == [2, 2]
    new.submit("t", 2, None, "done")
    assert harness.store.verify().ok


@pytest.mark.parametrize("max_crashes", [0, 2])
@pytest.mark.parametrize("lease_seconds", [10, 600])
@pytest.mark.parametrize("is_noticed", [False, True])
def test_a_pause_counts_no_failure(
    harness: StoreHarness, world: World, max_crashes: int, lease_seconds: int, is_noticed: bool
) -> None:
    store = harness.store
    attempts = 2 if is_noticed else 1
    store.define_queue("q", max_crashes=max_crashes, lease_seconds=lease_seconds, max_attempts=attempts)
    lease = first = harness.leased(task_id="t")
    assert store.reclaim("t", 1, after_pause=True).fencing_token == 1
    for _ in range(3):
        world.pass_seconds(8 * 3_600)
        if is_noticed:
            store.reap()
        token = lease.fencing_token
        lease = store.reclaim("t", token, after_pause=True)
        assert lease == store.reclaim("t", token, after_pause=True)

    assert (lease.fencing_token, lease.failures) == (4, 0)
    refused(harness, "stale_lease", harness.ok, first)
    harness.ok(lease)
    assert store.verify().ok


def test_a_pause_does_not_outlast_the_tasks_deadline(harness: StoreHarness, world: World) -> None:
    harness.leased(task_id="t", cancel_after_seconds=100)
    world.pass_seconds(200)

    with pytest.raises(StaleLease):
        harness.store.reclaim("t", 1, after_pause=True)
