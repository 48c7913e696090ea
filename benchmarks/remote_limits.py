"""Measure what provider limits and tenants' budgets cost on a PostgreSQL server that is 2 and 10 ms away.

Worker processes run workflows of several steps, and no limit or budget is ever reached. The same workers
alternate between steps with and without a limit, so each ratio compares neighbouring intervals. Figures are
medians of the rounds.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from ctypes import Structure, c_bool, c_int64
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

import psycopg

import tessera
from benchmarks.delay_proxy import SPAWN, Link, proxied
from benchmarks.durable import Quiet
from benchmarks.remote_steps import wait_for_steps
from benchmarks.server_cpu import ServerCpu
from tessera.durable import record_cost
from tessera.testing.postgres import Server, database

DELAYS_MS = (2, 10)
TENANTS = 8
WORKERS_MAX = 8
IDLE_SECONDS = 35  # longer than a worker keeps an unused connection
CONNECTIONS = """select coalesce(max(connections), 0) from (
  select count(*) as connections from pg_stat_activity
  where datname = current_database() and application_name like 'worker-%' group by application_name) each"""


class Load(NamedTuple):
    """A fleet and its work. `limits` divides the workers among queues, each with its own provider."""

    name: str
    workers: int
    parallel: int
    limits: int
    steps: int  # per workflow
    step_seconds: float
    has_tenants: bool  # tasks have labels, and their steps are charged to the tenant's budget
    interval_seconds: float
    at_once: int = 1_000


LOADS = (
    Load("half-second steps, one limit, 8 budgets", 3, 16, 1, 10, 0.5, has_tenants=True, interval_seconds=6),
    Load("empty steps, eight unrelated limits", 8, 1, 8, 1_000, 0, has_tenants=False, interval_seconds=2),
)


class Shared(Structure):
    """Whether steps use their limit at the moment, and how many steps each worker has finished."""

    _fields_ = (("is_limited", c_bool), ("steps", c_int64 * WORKERS_MAX))


def declare(url: str, load: Load, worker: int, shared: Shared) -> tuple[tessera.App, Any]:
    """Return a worker's application and its workflow."""
    provider = f"provider-{worker % load.limits}"
    app = tessera.App(url, queue=provider)
    limit = app.limit(provider, at_once=load.at_once)
    if load.has_tenants:
        app.budget("tenant", usd=1_000_000)

    async def call_model() -> None:
        await asyncio.sleep(load.step_seconds)
        if load.has_tenants:
            record_cost(0.01, model="model")

    @app.task
    async def flow(context: tessera.TaskContext, steps: int) -> None:
        for _ in range(steps):
            await (context.options(uses=limit) if shared.is_limited else context).step("call", call_model)
            shared.steps[worker] += 1

    return app, flow


def work(url: str, load: Load, worker: int, shared: Shared) -> None:
    """Run a worker until it is killed."""
    if url.startswith("postgresql:"):
        url += f"&application_name=worker-{worker}"
    app, _ = declare(url, load, worker, shared)
    app.worker(parallel=load.parallel, listener=Quiet()).run()


def enqueue(dsn: str, load: Load, count: int) -> None:
    """Add `count` workflows to each queue. Their lengths vary, so that they do not all end together."""
    for queue in range(load.limits):
        app, flow = declare(dsn, load, queue, Shared())
        with closing(app):
            for number in range(count):
                labels = {"tenant": f"tenant-{number % TENANTS}"} if load.has_tenants else {}
                flow.options(labels=labels).enqueue(load.steps + number % 7 - 3)


@contextmanager
def workers(url: str, load: Load) -> Iterator[Shared]:
    """Run the workers. Yield once each has finished a step."""
    shared = SPAWN.RawValue(Shared, True)
    with ExitStack() as stack:
        for worker in range(load.workers):
            process = SPAWN.Process(target=work, args=(url, load, worker, shared))
            process.start()
            stack.callback(process.join)
            stack.callback(process.kill)
        wait_for_steps(shared.steps, load.workers)
        yield shared


@contextmanager
def fleet(server: str, load: Load, workflows: int) -> Iterator[tuple[str, Link, Shared]]:
    """Run the workers on a new database, behind a proxy."""
    with database(server) as dsn, proxied(dsn) as (url, link):
        enqueue(dsn, load, workflows)
        link.delay_seconds = max(DELAYS_MS) / 1_000
        with workers(url, load) as shared:
            yield dsn, link, shared


def most_connections(dsn: str, seconds: float) -> int:
    """Return the most connections that one worker has during the next `seconds`."""
    most = 0
    end = time.monotonic() + seconds
    with psycopg.connect(dsn, autocommit=True) as connection:
        while time.monotonic() < end:
            most = max(most, next(connection.execute(CONNECTIONS))[0])
            time.sleep(0.25)
    return most


def measure(server: str, load: Load, rounds: int) -> int:
    """Print a table row for each delay, and return the most connections that a worker had."""
    rates = defaultdict(list)
    trips = defaultdict(list)
    costs = defaultdict(list)
    connections = 0
    cases = [(delay_ms, is_limited) for delay_ms in DELAYS_MS for is_limited in (False, True)]
    with fleet(server, load, 10 * (rounds + 1) * load.workers * load.parallel // load.limits) as running:
        dsn, link, shared = running
        for case in cases * rounds:
            delay_ms, shared.is_limited = case
            link.delay_seconds = delay_ms / 1_000
            time.sleep(0.5 + load.step_seconds)
            cpu = ServerCpu(server)
            start = time.perf_counter()
            steps_before = sum(shared.steps)
            trips_before = link.round_trips
            connections = max(connections, most_connections(dsn, load.interval_seconds))
            if not (steps := sum(shared.steps) - steps_before):
                sys.exit("The workers have stopped: see their errors above.")
            rates[case].append(steps / (time.perf_counter() - start))
            trips[case].append((link.round_trips - trips_before) / steps)
            costs[case].append(cpu.milliseconds() / steps)
    for delay_ms in DELAYS_MS:
        free = (delay_ms, False)
        limited = (delay_ms, True)
        ratio = median(ours / base for ours, base in zip(rates[limited], rates[free], strict=True))
        print(
            f"| {load.name} | {delay_ms} | {median(rates[free]):,.0f} | {median(rates[limited]):,.0f} "
            f"| {ratio:.2f} | {median(trips[free]):.2f} and {median(trips[limited]):.2f} "
            f"| {median(costs[free]):.1f} and {median(costs[limited]):.1f} |",
            flush=True,
        )
    return connections


def idle_connections(server: str) -> int:
    """Return the connections of a worker that has finished its work a while ago."""
    load = LOADS[0]._replace(workers=1, steps=4)
    with fleet(server, load, load.parallel) as (dsn, _, _):
        time.sleep(IDLE_SECONDS)
        return most_connections(dsn, 3)


def main() -> None:
    """Run the benchmark and print a Markdown table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.remote_limits", description=__doc__)
    add = parser.add_argument
    add("--rounds", type=int, default=3, help="(default: %(default)s)")
    add("--directory", type=Path, default="/var/tmp", help="on the disk to measure (default: %(default)s)")
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    with (
        tempfile.TemporaryDirectory(prefix="tessera-limits-", dir=arguments.directory) as directory,
        Server(Path(directory)) as server,
    ):
        print(
            "| Load | Delay (ms) | Steps/s, no limit | With a limit | Ratio | Round trips | Server CPU (ms) |"
        )
        print("|---" + "|--:" * 6 + "|")
        busy = max(measure(server.dsn, load, arguments.rounds) for load in LOADS)
        print(f"\nConnections of a worker: {idle_connections(server.dsn)} when idle, up to {busy} when busy.")


if __name__ == "__main__":
    main()
