"""Count what a lone task costs a PostgreSQL server that is 2 ms away, with one idle worker and with twelve.

Two tasks arrive per second. All transactions are counted, including the producer's and the workers' polls.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from multiprocessing.queues import Queue
from pathlib import Path
from statistics import median
from typing import Any

import psycopg

import tessera
from benchmarks.delay_proxy import SPAWN, proxied
from benchmarks.durable import Quiet
from benchmarks.server_cpu import ServerCpu
from tessera.testing.postgres import Server, database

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


def lone_tasks(enqueue: Callable[[], object], starts: Queue[float]) -> str:
    """Run tasks one at a time, and return a table cell with the median delay until they start."""
    delays = []
    for _ in range(TASKS):
        sent = time.monotonic()
        enqueue()
        delays.append(starts.get(timeout=WAIT_SECONDS_MAX) - sent)
        time.sleep(PAUSE_SECONDS)
    return f"{median(delays) * 1_000:.0f}"


def measure(server: str, workers: int) -> None:
    """Print the table rows of a fleet."""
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
        in_transaction = task.options(connection=connection)
        loads = {
            "task": (TASKS, partial(lone_tasks, task.enqueue, starts)),
            "task with `connection=`": (TASKS, partial(lone_tasks, in_transaction.enqueue, starts)),
            "idle second": (IDLE_SECONDS, partial(time.sleep, IDLE_SECONDS)),
        }
        lone_tasks(in_transaction.enqueue, starts)  # the workers prepare their statements
        for unit, (count, run) in loads.items():
            cpu = ServerCpu(server)
            before = link.transactions
            delay = run() or ""
            costs = f"{(link.transactions - before) / count:.1f} | {cpu.milliseconds() / count:.0f}"
            print(f"| {unit} | {workers} | {costs} | {delay} |", flush=True)


def main() -> None:
    """Run the benchmark and print a Markdown table."""
    print("| Per | Workers | Transactions | Server CPU (ms) | Start (ms) |\n|---|--:|--:|--:|--:|")
    with (
        tempfile.TemporaryDirectory(prefix="tessera-idle-", dir="/var/tmp") as directory,
        Server(Path(directory)) as server,
    ):
        for workers in FLEETS:
            measure(server.dsn, workers)


if __name__ == "__main__":
    main()
