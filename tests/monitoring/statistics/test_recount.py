"""The statistics agree with an independent record of a random workload, and with `costs`."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.monitoring.statistics.recounting import check_moving_claimed_tasks, check_workload, small_pages  # noqa: F401

SEEDS = range(30 if os.environ.get("TESSERA_LONG") else 1)


def test_moving_claimed_tasks_on_sqlite(tmp_path: Path) -> None:
    check_moving_claimed_tasks(str(tmp_path / "store.db"))


def test_moving_claimed_tasks_on_postgres(dsn: str) -> None:
    check_moving_claimed_tasks(dsn)


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(2 * len(SEEDS)))
def test_on_sqlite(tmp_path: Path, seed: int) -> None:
    check_workload(str(tmp_path / "store.db"), seed, 300)


@pytest.mark.parametrize("seed", SEEDS)
def test_on_postgres(dsn: str, seed: int) -> None:
    check_workload(dsn, seed, 100)
