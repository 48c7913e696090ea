"""Helpers that run store migrations, either completely or up to a crash point."""

from __future__ import annotations

import re
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.core.runtime import real_runtime
from tessera.testing import die_at
from tests.maintenance import sample_data

CRASH_POINTS = ["page:7", "page:5"]  # one when migrating to PostgreSQL, one when migrating to a file
POINTS = ["begun", "page:7", "copied", "compared", "verified", "placing", "finished"]


def command(source: str, target: str, *words: str) -> list[str]:
    """Return the command line that migrates a store."""
    return [sys.executable, "-m", "tessera.cli.main", "migrate-store", source, target, *words]


WORDS = re.compile("(nouns|reflexes|search)_(words|parts)")


class SimulatedCrash(BaseException):
    """A simulated crash that the program does not catch."""


def crash_at(point: str, source: str, target: str) -> None:
    """Interrupt a migration at a crash point.

    The points in `CRASH_POINTS` kill a real process. The others raise `SimulatedCrash`, because starting a
    process takes seconds.
    """
    if point in CRASH_POINTS:
        die_at(f"move.{point}", command(source, target))
        return
    name, _, nth = point.partition(":")
    left = [int(nth or 1)]

    def reach(reached: str) -> None:
        left[0] -= reached == f"move.{name}"
        if not left[0]:
            raise SimulatedCrash

    with pytest.raises(SimulatedCrash):
        tessera.migrate_store(source, target, runtime=replace(real_runtime(), crash_point=reach))


def contents(path: str) -> dict[str, list[tuple[Any, ...]]]:
    """Return the rows of every table, except for SQLite's full-text indexes."""
    return {name: rows for name, rows in sample_data.contents(path).items() if not WORDS.match(name)}


def back(dsn: str, directory: Path) -> dict[str, list[tuple[Any, ...]]]:
    """Migrate a PostgreSQL store to a file and return its contents."""
    tessera.migrate_store(dsn, str(directory / "back.db"))
    return contents(str(directory / "back.db"))
