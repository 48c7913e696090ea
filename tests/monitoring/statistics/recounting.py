"""Run the rollup, and compare its statistics with the record of a workload."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest

import tessera
from tessera.library import Tessera
from tessera.monitoring.statistics import rollup
from tessera.testing import World
from tests.monitoring.statistics.scenario import Workload


@pytest.fixture(autouse=True)
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    """End the rollup's pages in the middle of attempts."""
    monkeypatch.setattr(rollup, "STATISTICS_EVENTS_PAGE", 17)
    monkeypatch.setattr(rollup, "STATISTICS_JOBS_PAGE", 3)


def catch_up(store: Tessera) -> None:
    """Count everything."""
    while store.update_statistics().more:
        pass


def check_workload(location: str, seed: int, steps: int) -> None:
    """Compare the statistics during a workload, after two nodes have counted it, and after retention."""
    world = World()
    with (
        tessera.open(location, runtime=world.runtime()) as store,
        tessera.open(location, runtime=world.runtime()) as other,
    ):
        workload = Workload(store, world, Random(seed))
        workload.run(steps // 2)
        with ThreadPoolExecutor(2) as threads:
            list(threads.map(catch_up, (store, other)))
        workload.compare()
        workload.run(steps // 2)
        world.pass_seconds(7_200)
        workload.note_expiries()
        workload.note_backlog()
        for what in ("tasks", "events") if seed % 2 else ("events", "tasks"):
            store.set_retention(what, "*", 1 / 24)
            assert store.remove_expired()
            workload.compare()


def check_moving_claimed_tasks(location: str) -> None:
    """Move tasks that have had an attempt, and assert that their counted costs move with them."""
    with tessera.open(location, runtime=World().runtime()) as store:
        for queue in ("old", "new"):
            store.define_queue(queue)
        task_ids = [store.enqueue(queue="old", kind="k", brief={}) for _ in range(3)]
        for lease in store.claim_batch("old", "w", 3):
            store.register_job(lease.task_id, lease.fencing_token, lease.task_id, "m")
            store.update_job(lease.task_id, "completed", {"total_tokens": 10}, 0.5)
            store.release(lease.task_id, lease.fencing_token)
        catch_up(store)

        for moved, cost_usd in ((task_ids[:1], 0.5), (task_ids[1:], 1.5)):
            assert store.edit_tasks(moved, queue="new").edited == moved
            catch_up(store)
            assert store.statistics(queue="new").total.totals.cost_usd == cost_usd
            assert store.statistics().total.totals.cost_usd == 1.5
