"""A simulated year with 30 days of retention, which measures storage per removed task and the cost of a
claim.

`make test-slow` runs it with 210 tasks a day. `make soak-year` runs it with 3,000 a day and prints a line for
each month. With `TESSERA_TASKS_A_DAY=100000`, that takes hours and 7 GB of disk.
"""

from __future__ import annotations

import os
import time
import uuid
from dataclasses import replace
from pathlib import Path
from statistics import median

import apsw
import pytest

import tessera
from tessera.core.limits import CLAIMS_PER_BATCH_MAX, DAY_SECONDS, TASKS_PER_BATCH_MAX
from tessera.core.runtime import real_runtime
from tessera.library import Tessera
from tessera.testing import World

pytestmark = pytest.mark.slow

LONG = os.environ.get("TESSERA_LONG") == "1"
# 210 a day need two pages of removal, and give the receipt log the 65,536 leaves of a second-level node.
TASKS_A_DAY = int(os.environ.get("TESSERA_TASKS_A_DAY", "3000")) if LONG else 210
DAYS = 365
DAYS_KEPT = 30
BYTES_A_TASK = 170


def test_a_year_of_work(tmp_path: Path) -> None:
    """After 30 days the store grows only by ids, keys and receipts, and claims do not get slower."""
    world = World()
    path = tmp_path / "year.db"
    runtime = replace(world.runtime(), new_id=real_runtime().new_id)
    with tessera.open(str(path), runtime=runtime) as store:
        store.define_queue("q")
        for what in ("tasks", "events"):
            store.set_retention(what, "*", DAYS_KEPT)
        first = _steps_of_a_claim(store)
        sizes = {}
        for day in range(1, DAYS + 1):
            _work(store, TASKS_A_DAY)
            world.pass_seconds(DAY_SECONDS)
            store.reap()
            sizes[day] = _connection(store).pragma("page_count") * _connection(store).pragma("page_size")
            if LONG and (day % DAYS_KEPT == 0 or day in (1, DAYS)):
                ratio = _claim_time_ratio(store, tmp_path / f"new-{day}.db")
                print(f"day {day}: {sizes[day]:,} bytes, a claim {ratio:.2f} times one in a new store")  # noqa: T201

        assert store.counts().queues["q"].done <= (DAYS_KEPT + 1) * TASKS_A_DAY
        assert (sizes[DAYS] - sizes[DAYS_KEPT]) / ((DAYS - DAYS_KEPT) * TASKS_A_DAY) <= BYTES_A_TASK
        assert _steps_of_a_claim(store) <= 1.1 * first
        assert LONG or store.verify().findings == []


def _work(store: Tessera, number: int) -> None:
    """Enqueue, claim and submit `number` tasks."""
    for begin in range(0, number, TASKS_PER_BATCH_MAX):
        size = min(TASKS_PER_BATCH_MAX, number - begin)
        store.enqueue_batch({"queue": "q", "kind": "k", "brief": {"n": n}} for n in range(size))
        while leases := store.claim_batch("q", "w", CLAIMS_PER_BATCH_MAX):
            store.submit_batch(
                {
                    "task_id": lease.task_id,
                    "fencing_token": 1,
                    "idempotency_key": uuid.uuid4().hex,
                    "output": "ok",
                }
                for lease in leases
            )


def _connection(store: Tessera) -> apsw.Connection:
    return store._transport._engine._writer.connection


def _claim_time_ratio(store: Tessera, path: Path) -> float:
    """Return the ratio of claim times between this store and a new one. It is printed, not asserted."""
    with tessera.open(str(path)) as new:
        new.define_queue("q")
        seconds: dict[Tessera, list[float]] = {store: [], new: []}
        for _ in range(200):
            for measured, taken in seconds.items():
                measured.enqueue(queue="q", kind="k", brief={})
                start = time.perf_counter()
                lease = measured.claim("q", "w")
                taken.append(time.perf_counter() - start)
                measured.submit(lease.task_id, lease.fencing_token, None, uuid.uuid4().hex)
    return median(seconds[store]) / median(seconds[new])


def _steps_of_a_claim(store: Tessera) -> int:
    """Return the number of SQLite steps that one claim takes."""
    store.enqueue_batch({"queue": "q", "kind": "k", "brief": {}} for _ in range(3))
    store.claim("q", "w")  # warm the caches
    connection = _connection(store)
    counted = [0]

    def count() -> bool:
        counted[0] += 1
        return False

    connection.set_progress_handler(count, 1)
    assert store.claim("q", "w")
    connection.set_progress_handler(None)
    for lease in store.claim_batch("q", "w", 1):
        store.submit(lease.task_id, 1, None, uuid.uuid4().hex)
    return counted[0]
