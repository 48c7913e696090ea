"""Measure the delay from a step's `emit` to a reader of `handle.stream` in another process.

One worker process runs all tasks, each of which emits chunks at a steady rate. This process has one
asynchronous reader per task, as a web server would, and checks that every chunk arrives once and in order.
Every commit is synced. Set TESSERA_TEST_DSN to use an existing PostgreSQL server.
"""

from __future__ import annotations

import argparse
import asyncio
import multiprocessing
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import Future, ProcessPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import quantiles

import tessera
from benchmarks.durable import Quiet
from benchmarks.postgres import server
from benchmarks.queue import disk
from tessera.durable import Handle, Task, emit
from tessera.testing.postgres import database

GOAL_MS = 100  # for the 95th percentile
ENGINES = {"sqlite": "SQLite", "postgres": "PostgreSQL"}
SPARE_SECONDS = 60  # after which a measurement that has not ended fails

cpu_times: list[float] = []  # this process's CPU time at the first and the last chunk of each stream


@dataclass(frozen=True)
class Plan:
    """One measurement: `streams` concurrent streams of `chunks` chunks each, at `rate` per second."""

    streams: int
    rate: int
    chunks: int

    def note_cpu_time(self, number: int) -> None:
        """Note the CPU time if the chunk `number` starts or ends a stream."""
        if number in (0, self.chunks - 1):
            cpu_times.append(time.process_time())


@dataclass(frozen=True)
class Result:
    """Each chunk's delay in seconds, the chunks emitted per second, and each process's CPU seconds."""

    delays: list[float]
    rate: float
    worker_cpu: float
    reader_cpu: float


def speaker(app: tessera.App, plan: Plan) -> Task[[int], None]:
    """Declare the task. No step emits until all are running, and their chunks are spread evenly in time."""
    barrier = asyncio.Barrier(plan.streams)

    async def generate(stream: int) -> None:
        await barrier.wait()
        start = time.monotonic()  # all processes share this clock
        for number in range(plan.chunks):
            await asyncio.sleep(start + (number + stream / plan.streams) / plan.rate - time.monotonic())
            emit([stream, number, time.monotonic()])
            plan.note_cpu_time(number)

    @app.task(retries=0)
    async def speak(context: tessera.TaskContext, stream: int) -> None:
        await context.step("generate", generate, stream)

    return speak


def work(url: str, plan: Plan) -> float:
    """Run all tasks, and return the CPU seconds from the first chunk to the last."""
    with closing(tessera.App(url)) as app:
        speaker(app, plan)
        worker = app.worker(parallel=plan.streams, listener=Quiet())
        asyncio.run(asyncio.wait_for(worker.serve(drain=True), plan.chunks / plan.rate + SPARE_SECONDS))
    return cpu_times[-1] - cpu_times[0]


async def read(handle: Handle[None], stream: int, plan: Plan) -> list[tuple[float, float]]:
    """Follow a stream to its end, and return when each chunk was emitted and received."""
    times: list[tuple[float, float]] = []
    async for event in handle.stream():
        if event.type != "chunk" or event.data[:2] != [stream, len(times)]:
            raise RuntimeError(f"stream {stream} delivered {event} instead of chunk {len(times)}")
        times.append((event.data[2], time.monotonic()))
        plan.note_cpu_time(event.data[1])
    if len(times) != plan.chunks:
        raise RuntimeError(f"stream {stream} ended after {len(times)} of {plan.chunks} chunks")
    return times


async def read_all(
    handles: list[Handle[None]], worker: Future[float], plan: Plan
) -> list[tuple[float, float]]:
    """Read all streams concurrently. Raise the worker's exception if it fails."""
    readers = (read(handle, stream, plan) for stream, handle in enumerate(handles))
    _, *streams = await asyncio.gather(asyncio.wrap_future(worker), *readers)
    return [times for stream in streams for times in stream]


def measure(url: str, plan: Plan) -> Result:
    """Run the streams on an empty store."""
    with (
        closing(tessera.App(url)) as app,
        ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool,
    ):
        handles = speaker(app, plan).enqueue_many(range(plan.streams))
        worker = pool.submit(work, url, plan)
        cpu_times.clear()
        times = asyncio.run(read_all(handles, worker, plan))
    reader_cpu = cpu_times[-1] - cpu_times[0]
    rate = (len(times) - 1) / (max(times)[0] - min(times)[0])
    return Result([received - emitted for emitted, received in times], rate, worker.result(), reader_cpu)


@contextmanager
def empty_store(engine: str, directory: Path) -> Iterator[str]:
    """Yield the URL of a new store."""
    if engine == "sqlite":
        yield str(directory / "store.db")
    else:
        with server() as dsn, database(dsn) as url:
            yield url


def main() -> None:
    """Measure each engine and print a Markdown table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.streams", description=__doc__)
    add = parser.add_argument
    add("--streams", type=int, default=100, help="default: %(default)s")
    add("--rate", type=int, default=50, help="chunks per second and stream (default: %(default)s)")
    add("--seconds", type=float, default=20, help="default: %(default)s")
    add("--only", choices=ENGINES, help="measure only one engine")
    add("--directory", type=Path, default="/var/tmp", help="for the SQLite file (default: %(default)s)")
    arguments = parser.parse_args()
    plan = Plan(arguments.streams, arguments.rate, round(arguments.seconds * arguments.rate))
    if min(plan.streams, plan.rate) < 1 or plan.chunks < 2:
        parser.error("--streams and --rate must be at least 1, and --seconds long enough for two chunks")
    print(
        "| Store | Chunks per second | p50 (ms) | p95 (ms) | p99 (ms) | Worker, reader CPU per chunk (µs) |"
    )
    print("|---|--:|--:|--:|--:|--:|")
    with tempfile.TemporaryDirectory(prefix="tessera-streams-", dir=arguments.directory) as directory:
        for engine in [arguments.only] if arguments.only else ENGINES:
            with empty_store(engine, Path(directory)) as url:
                result = measure(url, plan)
            percentiles = quantiles(result.delays, n=100, method="inclusive")
            count = len(result.delays)
            delays = " | ".join(f"{percentiles[each - 1] * 1e3:,.0f}" for each in (50, 95, 99))
            cpu = f"{result.worker_cpu / count * 1e6:,.0f} and {result.reader_cpu / count * 1e6:,.0f}"
            print(f"| {ENGINES[engine]} | {result.rate:,.0f} | {delays} | {cpu} |", flush=True)
        syncs = disk(Path(directory))
    print(
        f"\nAll {plan.chunks:,} chunks of each of {plan.streams:,} streams arrived once. "
        f"The goal for p95 is under {GOAL_MS} ms. {syncs:,.0f} syncs per second."
    )


if __name__ == "__main__":
    main()
