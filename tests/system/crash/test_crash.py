"""Kill a real process at every crash point.

After each crash, acknowledged writes are present, no write is partial, and the scenario resumes and ends in
the same state as an uninterrupted run.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator
from itertools import zip_longest
from pathlib import Path

import pytest

import tessera
from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.testing import World
from tests.system.crash import points
from tests.system.crash.baseline import (
    DAMAGED,
    assert_no_acknowledged_write_lost,
    baseline_run,
    final_state,
)
from tests.system.crash.fork_server import crashing_scenarios
from tests.system.crash.invariants import assert_consistent
from tests.system.crash.resumable_script import BEGIN_US
from tests.system.crash.scenario import Scenario

LONG = os.environ.get("TESSERA_LONG") == "1"
MEMORY = Path("/dev/shm")


def crash_cases() -> list[tuple[str, str]]:
    """Return the (crash point, engine) pairs to test.

    By default these are the commit points. With TESSERA_LONG=1, every hit of every point is tested.
    """
    crash_points = []
    for engine in ("direct", "loop"):
        for point, times in sorted(baseline_run(engine)[0].items()):
            if LONG or point.startswith("commit."):
                chosen = range(times) if LONG else [0 if engine == "direct" else times - 1, times // 2]
                crash_points += [(f"{point}:{nth + 1}", engine) for nth in chosen]
    return crash_points


def crash_series() -> list[list[str]]:
    """Divide the operations' crash points into series that each interrupt a step at most once.

    An operation crashes after the writes of its last call, when there is most to roll back.
    """
    hits = baseline_run("direct")[2]
    by_step = defaultdict(list)
    for point, step in sorted(dict(hits).items(), key=lambda hit: hit[1]):
        if not (point.startswith("commit.") or point.endswith(".read")):
            by_step[step].append(f"{point}:{hits.count((point, step))}@{step}")
    return [list(filter(None, series)) for series in zip_longest(*by_step.values())]


@pytest.mark.costly
def test_scenario_reaches_every_crash_point() -> None:
    """The scenario reaches every crash point, except those of backup, restore and move (tested elsewhere)."""
    tested_elsewhere = {
        point for point in points.named_in() if point.startswith(("backup.", "restore.", "move."))
    }
    by_default = {"remove_transcripts.read", "remove_transcripts.written"}  # these need no retention period
    assert (points.named_in() - tested_elsewhere) | by_default == set(baseline_run("direct")[0])


@pytest.fixture
def scratch_directory() -> Iterator[Path]:
    """A temporary directory, in memory if possible, since these tests crash processes and not disks."""
    with tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as directory:
        yield Path(directory)


@pytest.fixture(scope="module")
def die_at() -> Iterator[Callable[..., None]]:
    """A function that runs the scenario in a process that crashes at a given point."""
    with crashing_scenarios() as die_at:
        yield die_at


@pytest.mark.parametrize(("crash_point", "engine"), crash_cases())
def test_crash(die_at: Callable[..., None], scratch_directory: Path, crash_point: str, engine: str) -> None:
    """A crash at this point loses no acknowledged write and leaves no partial or duplicate write."""
    directory = scratch_directory / "now"
    directory.mkdir()
    store = str(directory / "store.db")
    responses = str(directory / "responses")
    die_at(crash_point, store, responses, engine)
    later = shutil.copytree(directory, scratch_directory / "later")

    with tessera.open(store, runtime=World(now_us=BEGIN_US).runtime()):
        assert_consistent(store, damaged=DAMAGED)
    scenario = Scenario(store, responses)
    assert_no_acknowledged_write_lost(scenario)
    scenario.run()
    scenario.store.close()
    assert_consistent(store, damaged=DAMAGED)
    assert final_state(store) == baseline_run("direct")[1]

    assert_others_can_finish(later)


@pytest.mark.parametrize("series", crash_series())
def test_every_operation_crashes(
    die_at: Callable[..., None], scratch_directory: Path, series: list[str]
) -> None:
    """One store survives a crash in one operation after another."""
    store = str(scratch_directory / "store.db")
    responses = str(scratch_directory / "responses")
    for crash_point in series:
        print("crashing at", crash_point)  # noqa: T201
        die_at(crash_point, store, responses)
        scenario = Scenario(store, responses)
        with scenario.store:
            assert_consistent(store, damaged=DAMAGED)
            assert_no_acknowledged_write_lost(scenario)
    scenario = Scenario(store, responses)
    with scenario.store:
        scenario.run()
    assert_consistent(store, damaged=DAMAGED)
    assert final_state(store) == baseline_run("direct")[1]


def assert_others_can_finish(directory: Path) -> None:
    """Assert that other workers can drain a crashed store a day later, without losing anything."""
    store = str(directory / "store.db")
    responses = str(directory / "responses")
    others = Scenario(store, responses, later_us=DAY_SECONDS * SECOND_US)
    drain_store(others)
    assert_no_acknowledged_write_lost(others)
    others.store.close()
    assert_consistent(store, damaged=DAMAGED)


def drain_store(scenario: Scenario) -> None:
    """Reap, resume, claim and submit until all tasks have ended, without using the recorded responses."""
    store = scenario.store
    store.reap()
    assert all(count.leased == 0 for count in store.counts().queues.values())
    for config in store.queues():
        store.resume_queue(config.name)
    for round_number in range(20):
        for task in store.tasks(state="waiting").tasks:
            if task.wait_reason == "input":
                store.resume(task.task_id, {"go": True})
        for config in store.queues():
            while lease := store.claim(config.name, "stranger"):
                store.submit(
                    lease.task_id, lease.fencing_token, {}, f"stranger-{round_number}-{lease.task_id}"
                )
        if all(count.ready == count.leased == count.waiting == 0 for count in store.counts().queues.values()):
            return
        scenario.now_us += 60 * SECOND_US
    raise AssertionError("some tasks never finished")
