"""Costs name the worker of every model job, however its lease ended."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import psycopg
import pytest

import tessera
from tessera.storage.sqlite.migrate import MIGRATIONS
from tessera.testing import World
from tests.support.harness import LAPSE, StoreHarness
from tests.support.raw_sql import open_sqlite

DAY_SECONDS = 86_400
COSTS = {"killed": 4.0, "released": 2.0, "cancelled": 1.0}


@pytest.fixture(params=["sqlite", "postgres"])
def url(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    return str(request.getfixturevalue("dsn") if request.param == "postgres" else tmp_path / "store.db")


@pytest.fixture
def harness(url: str) -> Iterator[StoreHarness]:
    """A cancelled task with one job from each of three workers, none of which submitted a result."""
    world = World()
    with tessera.open(url, runtime=world.runtime()) as store:
        harness = StoreHarness(world, Path(url), store)
        harness.enqueue(harness.queue("q"), task_id="t")
        for worker in COSTS:
            lease = harness.claim(worker=worker)
            store.register_job("t", lease.fencing_token, f"job:{worker}", "model")
            if worker == "killed":
                world.pass_seconds(LAPSE)
                store.reap()
            elif worker == "released":
                store.release("t", lease.fencing_token)
        store.cancel("t", "not needed")
        for worker, cost in COSTS.items():
            store.update_job(f"job:{worker}", cost_usd=cost)
        yield harness


def costs_by_worker(store: tessera.Tessera) -> dict[str, float]:
    return {cost.name: cost.cost_usd for cost in store.costs().workers}


def test_costs_name_the_worker_before_and_after_retention(harness: StoreHarness) -> None:
    assert costs_by_worker(harness.store) == COSTS

    harness.enqueue()
    harness.store.set_retention("tasks", "q", 1)
    harness.world.pass_seconds(2 * DAY_SECONDS)
    harness.store.remove_expired()

    assert harness.store.jobs().jobs == []
    assert costs_by_worker(harness.store) == COSTS


def test_the_upgrade_finds_workers_in_the_event_log(harness: StoreHarness, url: str) -> None:
    is_file = url.endswith(".db")
    [migration] = (MIGRATIONS if is_file else MIGRATIONS / "postgres").glob("*_job_workers.sql")
    _, backfill = migration.read_text().split(";", 1)
    with closing(open_sqlite(url) if is_file else psycopg.connect(url, autocommit=True)) as connection:
        connection.execute("update jobs set worker = null")
        assert costs_by_worker(harness.store) == {"unknown": 7.0}
        connection.execute(backfill)

    assert costs_by_worker(harness.store) == COSTS


def test_costs_name_the_worker_after_export_and_import(harness: StoreHarness, tmp_path: Path) -> None:
    with tessera.open(str(tmp_path / "copy.db")) as copy:
        copy.import_lines(harness.store.export())
        assert costs_by_worker(copy) == COSTS
