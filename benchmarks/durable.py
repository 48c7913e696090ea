"""Compare durable steps and typed tasks with DBOS, both on a SQLite file that is synced at every commit.

Both products run the same empty functions through their decorators, each measurement in a new process. A step
rate is that of one task's sequential steps. A task rate is that of a worker that drains a backlog, at the
product's best concurrency. Rates cover the middle 80% of the calls, and are medians of interleaved rounds.

Two DBOS settings differ from the defaults, in its favor: WAL mode, and a short polling interval.
"""

from __future__ import annotations

import argparse
import multiprocessing
import sqlite3
import tempfile
import time
from collections import defaultdict
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path
from statistics import median

import tessera
from benchmarks.queue import disk
from benchmarks.worker_scenes import TEXT, Doc, Quiet

POLL_SECONDS = 0.005
GOALS = {"steps": 2, "tasks": 4}  # Tessera's rate as a multiple of DBOS's
CONCURRENCIES = {"steps": (1,), "tasks": (8, 64)}

calls: list[tuple[int, float, float]] = []  # each call's number, wall time and CPU time


@dataclass(frozen=True)
class Plan:
    """One measurement. `unit` is "steps" or "tasks", and `style` is "sync" or "async"."""

    product: str
    unit: str
    style: str
    concurrency: int
    count: int


def echo(doc: Doc) -> Doc:
    """Note the call and return the argument."""
    calls.append((doc.number, time.perf_counter(), time.process_time()))
    return doc


async def echo_async(doc: Doc) -> Doc:
    """Note the call and return the argument."""
    return echo(doc)


def run_tessera(plan: Plan, docs: list[Doc], path: Path) -> None:
    """Pass each document through a step or a task of a Tessera app."""
    app = tessera.App(path)

    def flow(context: tessera.SyncTaskContext) -> None:
        for doc in docs:
            context.step("echo", echo, doc)

    async def flow_async(context: tessera.TaskContext) -> None:
        for doc in docs:
            await context.step("echo", echo_async, doc)

    if plan.unit == "steps":
        handles = [app.task(flow if plan.style == "sync" else flow_async).enqueue()]
    else:
        handles = app.task(echo if plan.style == "sync" else echo_async).enqueue_many(docs)
    app.worker(parallel=plan.concurrency, listener=Quiet()).run(drain=True)
    for handle in handles:
        handle.result(timeout=0)
    app.close()


def run_dbos(plan: Plan, docs: list[Doc], path: Path) -> None:
    """Pass each document through a step or a queued workflow of DBOS."""
    from dbos import DBOS

    with closing(sqlite3.connect(path)) as connection:
        connection.execute("pragma journal_mode = wal")
    DBOS(config={"name": "durable", "system_database_url": f"sqlite:///{path}", "log_level": "ERROR"})
    function = echo if plan.style == "sync" else echo_async
    step = DBOS.step()(function) if plan.unit == "steps" else function

    def flow() -> None:
        for doc in docs:
            step(doc)

    async def flow_async() -> None:
        for doc in docs:
            await step(doc)

    if plan.unit == "steps":
        workflow = DBOS.workflow()(flow if plan.style == "sync" else flow_async)
        arguments = [()]
    else:
        workflow = DBOS.workflow()(function)
        arguments = [(doc,) for doc in docs]
    DBOS.launch()
    # The queue is registered after the backlog is complete, so that enqueueing is not measured.
    handles = [DBOS.enqueue_workflow("q", workflow, *each) for each in arguments]
    DBOS.register_queue("q", worker_concurrency=plan.concurrency, polling_interval_sec=POLL_SECONDS)
    while len(calls) < len(docs):
        time.sleep(0.05)
    for handle in handles:
        handle.get_result()
    DBOS.destroy()


def measure(plan: Plan, directory: Path) -> tuple[float, float]:
    """Return the calls per second, and the CPU seconds per call."""
    run = run_tessera if plan.product == "Tessera" else run_dbos
    with tempfile.TemporaryDirectory(dir=directory) as own:
        run(plan, [Doc(number, TEXT) for number in range(plan.count)], Path(own) / "store.db")
    if sorted(number for number, _, _ in calls) != list(range(plan.count)):
        raise RuntimeError(f"{plan} did not make every call exactly once")
    middle = calls[plan.count // 10 : plan.count - plan.count // 10]
    (_, start, start_cpu) = middle[0]
    (_, end, end_cpu) = middle[-1]
    return (len(middle) - 1) / (end - start), (end_cpu - start_cpu) / (len(middle) - 1)


def main() -> None:
    """Run the comparison and print a Markdown table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.durable", description=__doc__)
    add = parser.add_argument
    add("--rounds", type=int, default=3, help="default: %(default)s")
    add("--count", type=int, default=1_000, help="calls per measurement (default: %(default)s)")
    add("--only", choices=GOALS, help="measure only steps or only tasks")
    add("--directory", type=Path, default="/var/tmp", help="on the disk to measure (default: %(default)s)")
    arguments = parser.parse_args()
    if arguments.rounds < 1 or arguments.count < 10:
        parser.error("--rounds must be at least 1, and --count at least 10")
    rows = [(unit, style) for unit in GOALS if arguments.only in (None, unit) for style in ("sync", "async")]
    plans = [
        Plan(product, unit, style, concurrency, arguments.count)
        for unit, style in rows
        for concurrency in CONCURRENCIES[unit]
        for product in ("Tessera", "DBOS")
    ]
    samples = defaultdict(list)
    with (
        tempfile.TemporaryDirectory(prefix="tessera-durable-", dir=arguments.directory) as directory,
        ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), max_tasks_per_child=1) as pool,
    ):
        syncs = disk(Path(directory))
        for plan in plans * arguments.rounds:
            samples[plan].append(pool.submit(measure, plan, Path(directory)).result())
    medians = {plan: tuple(map(median, zip(*rounds, strict=True))) for plan, rounds in samples.items()}
    print("| Per second | Tessera | DBOS | Ratio | Goal | CPU per call (µs) |\n|---|--:|--:|--:|--:|--:|")
    for unit, style in rows:
        (ours, our_cpu), (theirs, their_cpu) = (
            max(medians[Plan(product, unit, style, each, arguments.count)] for each in CONCURRENCIES[unit])
            for product in ("Tessera", "DBOS")
        )
        print(
            f"| {style} {unit} | {ours:,.0f} | {theirs:,.0f} | {ours / theirs:.1f} | {GOALS[unit]} "
            f"| {our_cpu * 1e6:,.0f} and {their_cpu * 1e6:,.0f} |"
        )
    print(f"\nRounds: {arguments.rounds}. DBOS {version('dbos')}, {syncs:,.0f} syncs per second.")


if __name__ == "__main__":
    main()
