"""Crashes have their own budget, and tasks that were lost together are retried apart."""

from __future__ import annotations

from collections import Counter

import pytest

from tessera.testing import World
from tests.queue.crash_suspects import add, fill
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused


@pytest.mark.parametrize("uses", [[], ["api"]])
@pytest.mark.parametrize("max_crashes", [0, 4])
def test_only_the_culprit_dies(
    harness: StoreHarness, world: World, max_crashes: int, uses: list[str]
) -> None:
    harness.queue("q", lease_seconds=600, max_crashes=max_crashes)
    harness.enqueue(task_id="poison", kind="parse", priority=2, uses=uses)
    add(harness, 15, priority=1, uses=uses)
    add(harness, 30, uses=uses)
    fresh_losses: Counter[str] = Counter()
    while held := fill(harness, harness.name("w")):
        if any(lease.task_id == "poison" for lease in held):
            assert len(held) == 16 or max_crashes
            fresh_losses.update(lease.task_id for lease in held if not lease.priority)
            world.pass_seconds(LAPSE)
        else:
            for lease in held:
                harness.ok(lease)

    (group,) = harness.store.failures()
    assert (group.count, group.last_task_id, harness.counts().done) == (1, "poison", 45)
    assert group.error.startswith("parse keeps crashing" if max_crashes else "lease lapsed")
    assert set(fresh_losses.values()) == {1}
    assert harness.store.verify().ok


@pytest.mark.parametrize("slots", [16, 256])
def test_a_step_clears_a_suspect(harness: StoreHarness, world: World, slots: int) -> None:
    harness.queue("q", lease_seconds=600, max_crashes=4)
    add(harness, slots)
    fill(harness, slots=slots)
    world.pass_seconds(LAPSE)
    half = fill(harness, slots=slots)
    assert len(half) == slots // 2
    assert harness.store.claim_or_wait("q", "w").retry_after_seconds == 1
    for lease in half:
        harness.store.record_steps(lease.task_id, lease.fencing_token, [{"key": "a", "name": "a"}])
    assert len(fill(harness, slots=slots)) == slots // 2


def test_a_long_suspect_does_not_starve_the_others(harness: StoreHarness, world: World) -> None:
    harness.queue("q", lease_seconds=600)
    add(harness, 2)
    fill(harness, slots=2)
    world.pass_seconds(LAPSE)
    (lease,) = fill(harness, slots=2)
    for _ in range(3):
        assert harness.store.claim("q", "w") is None
        world.pass_seconds(7)
        harness.store.heartbeat(lease.task_id, lease.fencing_token)
    harness.claim()


def test_only_new_steps_reset_the_count(harness: StoreHarness, world: World) -> None:
    store = harness.store
    harness.queue("q", lease_seconds=600, max_attempts=1, max_crashes=3)
    harness.enqueue(task_id="t")
    for key in "abcdeee":
        lease = harness.claim()
        assert lease.failures == 0
        others = [
            {"key": harness.name(), "name": "n", **more} for more in ({"kind": "internal"}, {"error": "e"})
        ]
        store.record_steps("t", lease.fencing_token, [{"key": key, "name": key}, *others])
        world.pass_seconds(LAPSE)
    assert store.claim("q", "w") is None
    assert harness.state("t") == "dead"

    store.requeue("t")
    for _ in range(3):
        harness.claim()
        world.pass_seconds(LAPSE)


def test_an_extended_lease_expires_too(harness: StoreHarness, world: World) -> None:
    harness.queue("q", lease_seconds=600, max_crashes=4, backoff_base_seconds=5)
    harness.leased(alone=["db"])
    world.pass_seconds(LAPSE)
    assert harness.store.claim("q", "w") is None
    world.pass_seconds(10)
    assert harness.claim().attempts == 2


def test_announcements(harness: StoreHarness, world: World) -> None:
    store = harness.store
    outsider = harness.key(queues=["other"])
    refused(harness, "forbidden", outsider.announce_worker, "w", ["q"], 1)
    refused(harness, "not_found", store.announce_worker, "w", ["absent"], 1)
    refused(harness, "invalid_request", store.announce_worker, "w", ["q"], 0)
    store.announce_worker("old", ["q"], 1)
    world.pass_seconds(60)
    store.announce_worker("new", ["q"], 1)
    assert store.workers_page().alive == {"old": False, "new": True}
    assert not outsider.workers_page().alive

    world.pass_seconds(86_400)
    store.announce_worker("new", ["q"], 1)
    assert store.workers_page().alive == {"new": True}
