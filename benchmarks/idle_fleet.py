"""Count what a lone task costs a PostgreSQL server that is 2 ms away, with one idle worker and with twelve.

Two tasks arrive per second. All transactions are counted, including the producer's and the workers' polls.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from multiprocessing.queues import Queue
from pathlib import Path
from statistics import median
from typing import Any

import psycopg

import tessera
from benchmarks.delay_proxy import SPAWN, Link, proxied
from benchmarks.durable import Quiet
from tessera.testing_postgres import Server, database

FLEETS = (1, 12)
TASKS = 30
PAUSE_SECONDS = 0.5
IDLE_SECONDS = 10
WAIT_SECONDS_MAX = 120


def declare(url: str, starts: Queue[float]) -> tuple[tessera.App, Any]:
    """Return an application, and a task that reports when it starts."""
    app = tessera.App(url)

    @app.task
    async def report() -> None:
        starts.put(time.monotonic())

    return app, report


def work(url: str, starts: Queue[float]) -> None:
    """Report that the store is open, and run a worker until it is killed."""
    app, _ = declare(url, starts)
    worker = app.worker(listener=Quiet())
    starts.put(time.monotonic())
    worker.run()


def lone_tasks(enqueue: Callable[[], object], count: int, starts: Queue[float], link: Link) -> str:
    """Return table cells with the transactions per task, and the median delay until it starts."""
    before = link.transactions
    delays = []
    for _ in range(count):
        sent = time.monotonic()
        enqueue()
        delays.append(starts.get(timeout=WAIT_SECONDS_MAX) - sent)
        time.sleep(PAUSE_SECONDS)
    return f"{(link.transactions - before) / count:.1f} | {median(delays) * 1_000:.0f}"


def measure(server: str, workers: int) -> None:
    """Print a table row for a fleet."""
    starts: Queue[float] = SPAWN.Queue()
    with database(server) as dsn, proxied(dsn) as (url, link), ExitStack() as stack:
        link.delay_seconds = 0.002
        app, task = declare(url, starts)
        stack.enter_context(closing(app))
        connection = stack.enter_context(psycopg.connect(url, autocommit=True))
        for _ in range(workers):
            process = SPAWN.Process(target=work, args=(url, starts))
            process.start()
            stack.callback(process.join)
            stack.callback(process.kill)
            starts.get(timeout=WAIT_SECONDS_MAX)
        lone_tasks(task.enqueue, 2 * max(FLEETS), starts, link)  # the workers prepare their statements
        plain = lone_tasks(task.enqueue, TASKS, starts, link)
        given = lone_tasks(task.options(connection=connection).enqueue, TASKS, starts, link)
        before = link.transactions
        time.sleep(IDLE_SECONDS)
        idle = (link.transactions - before) / IDLE_SECONDS
        print(f"| {workers} | {plain} | {given} | {idle:.1f} |", flush=True)


def main() -> None:
    """Run the benchmark and print a Markdown table."""
    print("| Workers | Per task | Start (ms) | With `connection=` | Start (ms) | Per idle second |")
    print("|--:" * 6 + "|")
    with (
        tempfile.TemporaryDirectory(prefix="tessera-idle-", dir="/var/tmp") as directory,
        Server(Path(directory)) as server,
    ):
        for workers in FLEETS:
            measure(server.dsn, workers)


if __name__ == "__main__":
    main()
