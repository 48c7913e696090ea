"""Compare durable claims and submits on PostgreSQL with a minimal baseline.

    python -m benchmarks.postgres [ROUNDS] [pairs | claims]

Measurements are interleaved on one server with fsync on, and ratios compare medians from the same run.
`claims` measures only claim latency with 1,000 and 1,000,000 ready tasks.
Set TESSERA_TEST_DSN to use an existing server.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import psycopg

import tessera
from benchmarks import plain, postgres_plain
from benchmarks.queue import library, median, run_pairs
from tessera.core.runtime import real_runtime
from tessera.library import Tessera
from tessera.queue.state import briefs
from tessera.storage.postgres.engine import PostgresLoopEngine
from tessera.testing.postgres import Server, database

SETTINGS = {"shared_buffers": "256MB", "max_wal_size": "4GB"}
SECONDS = 2.0
TASKS = 40_000
BATCH = 100
DEPTHS = (1_000, 1_000_000)
CLAIMS = 150  # per depth and round
ADD = """insert into tasks (task_id, queue, lane, state, priority, created_at, updated_at)
  select 't' || lpad(i::text, 8, '0'), 1, 1 + i %% 3, 0, i %% 5, %(at)s + i, %(at)s
  from generate_series(1, %(tasks)s::int) i"""


def fill(dsn: str, tasks: int) -> None:
    """Create a store with one queue of ready tasks in three lanes."""
    with tessera.open(dsn) as store:
        store.define_queue("q", lease_seconds=3_600, heartbeat_seconds=600)
    with psycopg.connect(dsn, autocommit=True) as connection:
        for lane in range(1, 4):
            connection.execute(
                "insert into lanes (lane, queue, kind, effect) values (%s, 1, %s, 0)", (lane, f"k{lane}")
            )
        at = time.time_ns() // 1_000 - 2 * tasks
        connection.execute(ADD, {"at": at, "tasks": tasks})
        connection.execute(
            "insert into briefs select serial, %s, %s from tasks", (briefs.digest(plain.BRIEF), plain.BRIEF)
        )
        connection.execute(
            "insert into count_slots (queue, slot, ready) values (1, 0, %s) on conflict "
            "(queue, slot) do update set ready = excluded.ready",
            (tasks,),
        )
        connection.execute("vacuum analyze")
        connection.execute("checkpoint")


@contextmanager
def server() -> Iterator[str]:
    """Yield TESSERA_TEST_DSN if it is set, or the DSN of a temporary server."""
    if given := os.environ.get("TESSERA_TEST_DSN"):
        yield given
        return
    with Server(settings=SETTINGS) as own:
        yield own.dsn


def run_concurrently(store: Tessera, callers: int, operation: Callable[[Tessera, float], int]) -> float:
    """Run a workload in `callers` threads and return their combined rate per second."""
    done = [0] * callers
    start = time.perf_counter()

    def work(index: int) -> None:
        done[index] = operation(store, start + SECONDS)

    threads = [threading.Thread(target=work, args=(index,)) for index in range(callers)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return sum(done) / (time.perf_counter() - start)


def batches(store: Tessera, end: float) -> int:
    """Claim and submit batches until `end`, and return the number of tasks completed."""
    done = 0
    output = {"items": [1, 2, 3], "score": 0.5, "summary": "y" * 300}
    while time.perf_counter() < end:
        leases = store.claim_batch("q", "w", BATCH)
        store.submit_batch(
            [
                dict(
                    task_id=lease.task_id,
                    fencing_token=lease.fencing_token,
                    output=output,
                    idempotency_key=f"{lease.task_id}:{lease.fencing_token}",
                )
                for lease in leases
            ]
        )
        done += len(leases)
    return done


def threaded_rate(dsn: str, callers: int, operation: Callable[[Tessera, float], int]) -> float:
    """Return the rate of `callers` threads that share one open store."""
    with database(dsn) as own_dsn:
        fill(own_dsn, TASKS)
        with tessera.open(own_dsn) as store:
            store.claim("q", "first")  # warm up connections and prepared statements
            return run_concurrently(store, callers, operation)


def event_loop_rate(dsn: str, callers: int) -> float:
    """Return the rate of `callers` coroutines on one event loop, as in a service."""

    async def run(own_dsn: str) -> float:
        engine = PostgresLoopEngine(own_dsn, real_runtime(), asyncio.get_running_loop())
        await run_pairs(engine, callers, 0.3, [])  # warm up connections and prepared statements
        start = time.perf_counter()
        done = await run_pairs(engine, callers, SECONDS, [])
        rate = done / (time.perf_counter() - start)
        engine.close()
        return rate

    with database(dsn) as own_dsn:
        fill(own_dsn, TASKS)
        return asyncio.run(run(own_dsn))


def side_by_side(dsn: str, rounds: int) -> None:
    """Print the pairs per second of Tessera and the baseline."""
    rates: dict[str, list[float]] = {}
    for _ in range(rounds):
        with database(dsn) as baseline_dsn:
            postgres_plain.fill(baseline_dsn, 4 * TASKS)
            for callers in (8, 64):
                rate = postgres_plain.callers(baseline_dsn, SECONDS, callers) / SECONDS
                rates.setdefault(f"bare loop, {callers} callers", []).append(rate)
        with database(dsn) as baseline_dsn:  # a new database, as for Tessera
            postgres_plain.fill(baseline_dsn, 4 * TASKS)
            rate = postgres_plain.batched(baseline_dsn, SECONDS) / SECONDS
            rates.setdefault("bare, batches of 100", []).append(rate)
        for callers in (8, 64):
            rates.setdefault(f"Tessera, {callers} callers", []).append(event_loop_rate(dsn, callers))
        rates.setdefault("Tessera, 8 threads (library)", []).append(threaded_rate(dsn, 8, library))
        rates.setdefault("Tessera, batches of 100", []).append(threaded_rate(dsn, 1, batches))
    rate_of = {name: median(values) for name, values in rates.items()}
    for name, rate in rate_of.items():
        report(f"  {name:28} {rate:9,.0f} tasks/s")
    for label, numerator, denominator, goal in (
        ("8 callers / bare loop", "Tessera, 8 callers", "bare loop, 8 callers", "at least 0.35"),
        ("64 callers / bare loop", "Tessera, 64 callers", "bare loop, 64 callers", "at least 0.7"),
        ("batches / bare batches", "Tessera, batches of 100", "bare, batches of 100", "at least 0.3"),
    ):
        report(f"{label:34} {rate_of[numerator] / rate_of[denominator]:6.2f}   ({goal})")


def claims(dsn: str, rounds: int) -> None:
    """Print claim latency at each queue depth, with and without the commit's constant sync time."""
    for synced in ("on", "off"):
        with database(dsn) as shallow, database(dsn) as deep:
            stores = []
            for own_dsn, depth in zip((shallow, deep), DEPTHS, strict=True):
                fill(own_dsn, depth)
                with psycopg.connect(own_dsn, autocommit=True) as connection:
                    name = connection.info.dbname
                    connection.execute(f'alter database "{name}" set synchronous_commit = {synced}')
                stores.append(tessera.open(own_dsn))
            times: list[list[float]] = [[], []]
            for _ in range(rounds):
                for store, into in zip(stores, times, strict=True):
                    into += timed(store, CLAIMS)
            for store in stores:
                store.close()
            costs = [median(samples) * 1e6 for samples in times]
            report(
                f"claim, synchronous_commit {synced:3}: {costs[0]:7.0f} us at {DEPTHS[0]:,} ready, "
                f"{costs[1]:7.0f} us at {DEPTHS[1]:,}: {costs[1] / costs[0]:.2f}  (at most 1.5)"
            )


def timed(store: Tessera, number: int) -> list[float]:
    """Return the durations of `number` claims in seconds, and release the claimed tasks."""
    times = []
    held = []
    for _ in range(number):
        start = time.perf_counter()
        lease = store.claim("q", "w")
        times.append(time.perf_counter() - start)
        assert lease is not None
        held.append(lease)
    for lease in held:
        store.release(lease.task_id, lease.fencing_token)
    return times


def report(line: str) -> None:
    """Print a line and flush it, because some scenarios take minutes."""
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


def main(rounds: int, only: str | None) -> None:
    """Run all scenarios, or just the one named by `only`."""
    operations: dict[str, Callable[[str], Any]] = {
        "pairs": lambda dsn: side_by_side(dsn, rounds),
        "claims": lambda dsn: claims(dsn, rounds),
    }
    with server() as dsn:
        with psycopg.connect(dsn) as connection:
            settings = connection.execute(
                "select version(), current_setting('fsync'), current_setting('synchronous_commit')"
            ).fetchone()
        assert settings is not None
        version, fsync, commit = settings
        report(f"{version.split(' on ')[0]}, fsync {fsync}, synchronous_commit {commit}; medians of {rounds}")
        for name, operation in operations.items():
            if only in (None, name):
                operation(dsn)


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 3, sys.argv[2] if len(sys.argv) > 2 else None)
