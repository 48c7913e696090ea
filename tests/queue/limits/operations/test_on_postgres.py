"""Run the limit tests on PostgreSQL."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

import tessera
from conformance.bench import together
from conformance.test_t30_limits import most_leased, work
from tessera.testing import World
from tests.queue.limits.operations import test_limits as limits
from tests.queue.limits.operations.chance import Chance
from tests.queue.schedules import test_schedules as schedules
from tests.support.harness import StoreHarness

test_a_queue_and_a_kind = limits.test_a_queue_and_a_kind
test_a_batch_takes_turns_within_limits = limits.test_a_batch_takes_turns_within_limits
test_rate_limit = limits.test_rate_limit
test_scheduled_tasks_keep_their_turns = schedules.test_cancelling_waiting_tasks_keeps_the_others_in_turn
test_a_pause = limits.test_a_pause
test_one_account_of_many_repositories = limits.test_one_account_of_many_repositories


@pytest.fixture
def harness(dsn: str) -> Iterator[StoreHarness]:
    """A new store on PostgreSQL with the queue `q`."""
    world = World()
    harness = StoreHarness(world, Path("none"), tessera.open(dsn, runtime=world.runtime()))
    harness.queue("q")
    yield harness
    assert harness.store.verify().findings == []
    harness.store.close()


def test_nothing_waits_in_vain(harness: StoreHarness) -> None:
    """Run many seeded random workloads."""
    Chance(harness.store, harness.world.pass_seconds, 0).live(200)


def test_limits_hold_at_several_nodes(dsn: str) -> None:
    """While three nodes claim and finish tasks concurrently, the event log never exceeds a limit."""
    with tessera.open(dsn) as one, tessera.open(dsn) as two, tessera.open(dsn) as three:
        one.define_queue("q", max_attempts=20, backoff_base_seconds=0)
        one.define_limit("q", at_once=4)
        one.define_limit("q", resource="account:*", at_once=1)
        used = [f"account:{number % 3}" for number in range(90)]
        tasks = [{"queue": "q", "kind": "k", "brief": {}, "uses": [account]} for account in used]
        groups = {task: ("q", account) for task, account in zip(one.enqueue_batch(tasks), used, strict=True)}
        nodes = (one, two, three)
        together(6, lambda worker: work(nodes[worker % 3], "q", worker))
        work(one, "q", 6)
        most = most_leased(one.events(limit=10_000), groups)
        assert most.pop("q") <= 4
        assert set(most.values()) == {1}
        assert one.backlog("q").ready == one.backlog("q").leased == 0
        assert one.verify().findings == []
