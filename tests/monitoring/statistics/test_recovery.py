"""Statistics stay exact across an upgrade, a crash in the rollup, and a move to another engine."""

from __future__ import annotations

import tarfile
from collections import Counter
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

import tessera
from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.core.timestamps import rfc3339
from tessera.testing import World
from tests.maintenance.migration_helpers import SimulatedCrash
from tests.monitoring.statistics.recounting import catch_up, small_pages  # noqa: F401
from tests.monitoring.statistics.scenario import Workload
from tests.support.raw_sql import open_sqlite
from tests.system.released.fixtures import HERE

pytestmark = [pytest.mark.empty_database, pytest.mark.costly]


@pytest.mark.parametrize("version", ["eda9bea", "b0bfd7b", "a2634aa"])  # the releases without statistics
def test_the_history_of_a_released_store_is_counted(tmp_path: Path, version: str) -> None:
    """The totals are those of the old store's results and jobs, before and after the rollup."""
    with tarfile.open(HERE / f"{version}.tar.xz") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Python 3.11.4 added filters
        archive.extractall(tmp_path, [item for item in archive if item.name.startswith("./tessera.db")])
    path = str(tmp_path / "tessera.db")
    with closing(open_sqlite(path)) as file:
        assert not file.table_exists(None, "statistics")
        ((last_at,),) = file.execute("select max(at) from events")
    world = World(now_us=last_at + SECOND_US)
    since = rfc3339(last_at - DAY_SECONDS * SECOND_US)
    with tessera.open(path, runtime=world.runtime()) as store:
        uncounted = store.statistics(since, by="worker")
        assert store.update_statistics().more
        catch_up(store)
        assert store.statistics(since, by="worker") == uncounted
        states = Counter(task.state for task in store.tasks().tasks)
        total = uncounted.total.totals
        assert (total.done, total.failed, total.dead, total.jobs, total.unpriced) == (1, 2, 1, 1, 1)
        assert [(one.name, one.totals.done) for one in uncounted.series] == [("w1", 1), ("w2", 0)]
        backlog = store.statistics(since).total.backlog
        assert (backlog[0], backlog[-1]) == (0, states["ready"] + states["leased"] + states["waiting"])

        world.pass_seconds(5)
        store.submit("leased", 1, None, "after-the-upgrade")
        catch_up(store)
        total = store.statistics(since, worker="w2").total.totals
        assert total.done == 1
        assert total.run_p50 is not None
        assert total.run_p50 > 5


@pytest.mark.parametrize("point", ["update_statistics.read", "update_statistics.written"])
def test_an_interrupted_rollup_counts_everything_once(tmp_path: Path, point: str) -> None:
    """Every second page is interrupted. `tests/system/crash` kills a process at the same points."""
    world = World()
    path = str(tmp_path / "store.db")
    reached = Counter[str]()

    def reach(name: str) -> None:
        reached[name] += 1
        if name == point and reached[name] % 2 == 0:
            raise SimulatedCrash

    with tessera.open(path, runtime=world.runtime()) as store:
        workload = Workload(store, world, Random(3), rolls_up=False)
        workload.run(90)
        more = True
        while more:
            with tessera.open(path, runtime=replace(world.runtime(), crash_point=reach)) as crashing:
                more = crashing.update_statistics().more
                if more:
                    with pytest.raises(SimulatedCrash):
                        crashing.update_statistics()
        assert reached[point] > 4
        assert store.update_statistics().counted == 0
        workload.compare()


def test_counting_continues_on_another_engine(tmp_path: Path, dsn: str) -> None:
    """A half-counted store moves to PostgreSQL and back, and work continues after each move."""
    world = World()
    first = str(tmp_path / "first.db")
    last = str(tmp_path / "last.db")
    with tessera.open(first, runtime=world.runtime()) as store:
        workload = Workload(store, world, Random(3), rolls_up=False)
        workload.run(60)
        assert store.update_statistics().more
    for source, target in ((first, dsn), (dsn, last)):
        tessera.migrate_store(source, target, runtime=world.runtime())
        with tessera.open(target, runtime=world.runtime()) as workload.store:
            catch_up(workload.store)
            workload.run(40)
            assert workload.store.update_statistics().more
