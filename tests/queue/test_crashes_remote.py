"""The tests of crashes, `reclaim` and `claimable` that depend on the engine, on PostgreSQL and D1."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import tessera
from tessera.testing import World
from tests.queue import test_claimable, test_crashes, test_reclaim
from tests.queue.crash_suspects import add, fill
from tests.support.harness import LAPSE, StoreHarness
from tests.system.cloudflare.databases import Databases

pytestmark = pytest.mark.external


@pytest.fixture(scope="module")
def d1_urls() -> Iterator[list[str]]:
    with Databases(6) as databases:
        yield list(databases.urls)


@pytest.fixture(params=["postgres", pytest.param("d1", marks=pytest.mark.slow)])
def harness(request: pytest.FixtureRequest) -> Iterator[StoreHarness]:
    url = (
        request.getfixturevalue("d1_urls").pop() if request.param == "d1" else request.getfixturevalue("dsn")
    )
    world = World()
    with tessera.open(url, runtime=world.runtime()) as store:
        harness = StoreHarness(world, Path(), store)
        harness.queue("q", lease_seconds=600)
        yield harness


def test_reclaim_within_limits(harness: StoreHarness, world: World) -> None:
    test_reclaim.test_limits_and_locks_apply(harness, world, "shared")


def test_claimable_predicts_claims(harness: StoreHarness) -> None:
    test_claimable.test_it_predicts_the_next_claim(harness, 0)


def test_extension(harness: StoreHarness, world: World) -> None:
    test_reclaim.test_outage_costs_neither_lock_nor_last_chance(harness, world, 4, ["db"])


def test_keys_and_announcements(harness: StoreHarness, world: World) -> None:
    store = harness.store
    old = harness.key()
    harness.enqueue(task_id="t")
    old.claim("q", "w")
    old.announce_worker("w", ["q"], 1)
    store.revoke_key(harness.key_id())
    new = harness.key()
    assert [new.reclaim("t", 1).fencing_token for _ in range(2)] == [2, 2]
    assert store.workers_page().alive == {"w": True}
    world.pass_seconds(60)
    assert store.workers_page().alive == {"w": False}


def test_clearing(harness: StoreHarness, world: World) -> None:
    test_crashes.test_a_step_clears_a_suspect(harness, world, 4)


def test_concurrent_claims_take_one_suspect(harness: StoreHarness, world: World) -> None:
    harness.store.define_queue("q", max_attempts=2)
    add(harness, 8)
    fill(harness)
    world.pass_seconds(LAPSE)
    harness.store.reap()
    with ThreadPoolExecutor(8) as pool:
        assert sum(map(bool, pool.map(harness.store.claim, "q" * 8, "w" * 8))) == 1
