"""Forks that skip Python's hooks, as uWSGI's do."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.usefixtures("new_interpreters")


def run(scenario: str, url: str) -> None:
    command = [sys.executable, "-m", "tests.storage.unannounced_forks", scenario, url]
    subprocess.run(command, cwd=Path(__file__).parents[2], check=True, timeout=300)


@pytest.mark.costly
@pytest.mark.parametrize(
    "scenario", ["ids", "preloaded_app", "preloaded_store", "streams", "during_an_operation"]
)
def test_on_sqlite(scenario: str, tmp_path: Path) -> None:
    run(scenario, str(tmp_path / "store.db"))


@pytest.mark.parametrize("scenario", ["preloaded_app", "preloaded_store"])
def test_on_postgres(scenario: str, dsn: str) -> None:
    run(scenario, dsn)
