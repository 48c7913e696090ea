"""A pytest plugin that measures what each test file costs, and runs the longest files first.

Without that order, one process of a parallel run would still be working after the others have finished.
"""

from __future__ import annotations

import csv
import fcntl
import os
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import psutil
import pytest

TESTS = Path(__file__).parents[1]
TABLE = TESTS / "costs.csv"
LISTED_SECONDS_MIN = 10


class Cost(NamedTuple):
    file: str
    cpu_seconds: int
    seconds: int


def read(lines: Iterable[str]) -> list[Cost]:
    return [Cost(file, int(cpu), int(seconds)) for file, cpu, seconds in list(csv.reader(lines))[1:]]


def record(table: Path, cost: Cost) -> None:
    """Replace a file's row, and remove the rows of files that are quick or no longer exist."""
    with table.open("r+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        costs = [cost, *(each for each in read(file) if each.file != cost.file)]
        kept = [each for each in costs if each.seconds >= LISTED_SECONDS_MIN and (TESTS / each.file).exists()]
        file.seek(0)
        file.truncate()
        rows = sorted(kept, key=lambda each: (-each.cpu_seconds, each.file))
        csv.writer(file, lineterminator="\n").writerows([Cost._fields, *rows])


def cpu_seconds() -> float:
    """Return the CPU time of this process and its descendants, except for those that have detached."""
    total, own = 0.0, psutil.Process()
    for process in (own, *own.children(recursive=True)):
        with suppress(psutil.Error):
            times = process.cpu_times()
            total += times.user + times.system + times.children_user + times.children_system
    return total


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    seconds = {TESTS / each.file: each.seconds for each in read(TABLE.read_text().splitlines())}
    items.sort(key=lambda item: -seconds.get(item.path, 0))


@pytest.fixture(scope="module", autouse=os.environ.get("RECORD_COSTS") == "1")
def _measure_file(request: pytest.FixtureRequest) -> Iterator[None]:
    cpu, start = cpu_seconds(), time.monotonic()
    yield
    name = os.path.relpath(request.path, TESTS)
    record(TABLE, Cost(name, round(cpu_seconds() - cpu), round(time.monotonic() - start)))
