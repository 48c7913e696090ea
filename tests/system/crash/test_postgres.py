"""Crash a process that uses a PostgreSQL store.

Acknowledged writes survive, no write is partial, and the scenario resumes and ends as it does on SQLite.
"""

from __future__ import annotations

import os
import sys
from collections import Counter
from pathlib import Path

import pytest

from tessera.testing import die_at
from tests.system.crash.baseline import DAMAGED, assert_no_acknowledged_write_lost, baseline_run, final_state
from tests.system.crash.invariants import assert_consistent
from tests.system.crash.scenario import Scenario

pytestmark = pytest.mark.empty_database


SCENARIO = str(Path(__file__).parent / "scenario.py")
LONG = os.environ.get("TESSERA_LONG") == "1"
DEFAULT_POINTS = (
    "claim.written:1",
    "submit.written:2",
    "settle.written:1",
    "commit.before:60",
    "commit.written:80",
)


def crash_points() -> list[str]:
    """Return a few crash points or, with TESSERA_LONG=1, the first hit of each point and twenty commits."""
    if not LONG:
        return list(DEFAULT_POINTS)
    points = [
        f"{point}:1" for point in sorted(baseline_run("direct")[0]) if not point.startswith("commit.synced")
    ]
    return points + [
        f"{point}:{nth}" for point in ("commit.before", "commit.written") for nth in range(5, 105, 10)
    ]


def test_postgres_scenario_ends_as_on_sqlite(dsn: str, tmp_path: Path) -> None:
    """The scenario reaches the same crash points and the same final state on both databases."""
    passed: Counter[str] = Counter()
    scenario = Scenario(dsn, str(tmp_path / "responses"), crash_point=lambda point: passed.update([point]))
    scenario.run()
    scenario.store.close()

    assert_consistent(dsn, damaged=DAMAGED)
    assert final_state(dsn) == baseline_run("direct")[1]
    only_files = {point for point in baseline_run("direct")[0] if point.startswith("commit.")}
    assert passed.keys() - only_files == baseline_run("direct")[0].keys() - only_files


@pytest.mark.parametrize("crash_point", crash_points())
def test_postgres_crash(dsn: str, tmp_path: Path, crash_point: str) -> None:
    """A crash at this point loses no acknowledged write and leaves no partial or duplicate write."""
    responses = str(tmp_path / "responses")
    die_at(crash_point, [sys.executable, SCENARIO, dsn, responses])

    assert_consistent(dsn, damaged=DAMAGED)
    scenario = Scenario(dsn, responses)
    assert_no_acknowledged_write_lost(scenario)
    scenario.run()
    scenario.store.close()
    assert_consistent(dsn, damaged=DAMAGED)
    assert final_state(dsn) == baseline_run("direct")[1]
