"""Benchmarks of procrastinate and pgqueuer, with each worker running one job at a time.

Each queue runs no-op jobs and is timed from the first job to the last. Requires the `bench` extra.
"""

from __future__ import annotations

import asyncio
import time
from datetime import timedelta

import asyncpg
import procrastinate
import psycopg
from pgqueuer import AsyncpgPoolDriver, Job, QueueManager
from pgqueuer.queries import Queries

from tessera.testing_postgres import on_database

JOBS = 4_000
WORKERS = 8


class Timer:
    """A timer that counts completed jobs and signals when enough have run."""

    def __init__(self, seconds: float) -> None:
        self.enough = asyncio.Event()
        self._seconds = seconds
        self._first = self._last = 0.0
        self._done = 0

    def note(self) -> None:
        """Record one completed job."""
        self._last = time.perf_counter()
        self._first = self._first or self._last
        self._done += 1
        if self._done == JOBS or self._last - self._first > self._seconds:
            self.enough.set()

    def rate(self) -> float:
        """Return the jobs per second."""
        return (self._done - 1) / (self._last - self._first)


async def run_procrastinate(dsn: str, seconds: float, workers: int) -> float:
    """Return the jobs per second of one procrastinate worker with a concurrency of `workers`."""
    connector = procrastinate.PsycopgConnector(conninfo=dsn, min_size=workers, max_size=workers + 4)
    app = procrastinate.App(connector=connector)
    timer = Timer(seconds)

    @app.task(name="nothing")
    async def nothing(n: int) -> None:
        timer.note()

    async with app.open_async():
        await app.schema_manager.apply_schema_async()
        await nothing.batch_defer_async(*({"n": n} for n in range(JOBS)))
        worker = asyncio.create_task(
            app.run_worker_async(concurrency=workers, install_signal_handlers=False, wait=True)
        )
        await asyncio.wait_for(timer.enough.wait(), 60)
        worker.cancel()
        await asyncio.gather(worker, return_exceptions=True)
    return timer.rate()


async def run_pgqueuer(dsn: str, seconds: float, workers: int) -> float:
    """Return the jobs per second of `workers` pgqueuer managers that each run one job at a time."""
    pool = await asyncpg.create_pool(dsn, min_size=workers + 16, max_size=workers + 16)
    queries = Queries(AsyncpgPoolDriver(pool))
    await queries.install()
    await queries.enqueue(["nothing"] * JOBS, [b"{}"] * JOBS, [0] * JOBS)
    timer = Timer(seconds)

    def manager() -> QueueManager:
        queue_manager = QueueManager(Queries(AsyncpgPoolDriver(pool)))

        @queue_manager.entrypoint("nothing")
        async def nothing(job: Job) -> None:
            timer.note()

        return queue_manager

    managers = [manager() for _ in range(workers)]
    running = [
        asyncio.create_task(instance.run(batch_size=1, dequeue_timeout=timedelta(seconds=5)))
        for instance in managers
    ]
    await asyncio.wait_for(timer.enough.wait(), 60)
    for instance in managers:
        instance.shutdown.set()
    await asyncio.wait(running, timeout=20)
    pool.terminate()
    return timer.rate()


PEERS = {"procrastinate": run_procrastinate, "pgqueuer": run_pgqueuer}


def measure_one(name: str, dsn: str, seconds: float, workers: int) -> float:
    """Return the jobs per second of the named queue, in a new database."""
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute(f"drop database if exists {name} with (force)")
        connection.execute(f"create database {name}")
    return asyncio.run(PEERS[name](on_database(dsn, name), seconds, workers))


def measure(dsn: str, seconds: float) -> dict[str, float]:
    """Return the jobs per second of each queue with eight workers."""
    return {name: measure_one(name, dsn, seconds, WORKERS) for name in PEERS}
