"""Measure one round of one product: throughput, latency and enqueue rates, each on a new queue."""

from __future__ import annotations

import os
import pkgutil
import random
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import psycopg

from benchmarks.peers.product import BATCH_TASKS, TIMEOUT_SECONDS, Product, Request, Storage
from tessera.testing.postgres import database

# The clock stops at this share of completions, so that a product's last partial batch may wait for a timer.
TIMED_SHARE = 0.99
BACKLOG_TASKS_MIN = 50
BACKLOG_TASKS_MAX = 50_000
TASKS_PER_SLOT_MIN = 5
ARRIVAL_GAP_SECONDS = 0.05  # on average
FILLED_TABLES = "select relid::regclass::text from pg_stat_user_tables where pg_relation_size(relid) > 0"

Call = tuple[int, float, float]  # a task's number, when it was enqueued, and when its handler started


@dataclass(frozen=True)
class Plan:
    """What to measure, and where.

    Attributes:
        product: The `Product` class, as `module:name`.
        directory: Where to create the product's files.
        postgres: The DSN of a server, if the product needs one.
        seconds: The intended duration of each throughput measurement. The others are proportional to it.
        concurrencies: The concurrencies to measure, as far as the product has them.
    """

    product: str
    directory: Path
    postgres: str
    seconds: float
    concurrencies: tuple[int, ...]


@dataclass
class Round:
    """One product's results in one round. Rates are tasks per second, and latencies are seconds."""

    settings: str
    throughput: dict[int, float] = field(default_factory=dict)
    enqueue_rate: float | None = None
    batch_rate: float | None = None
    latencies: list[float] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def measure(plan: Plan, previous: Round | None) -> Round:
    """Measure one round. The `previous` round's rates determine the sizes of the backlogs."""
    product: type[Product] = pkgutil.resolve_name(plan.product)
    result = Round(product.settings())
    rate = 0.0
    for concurrency in sorted(set(plan.concurrencies) & set(product.concurrencies)):
        expected = previous.throughput[concurrency] if previous else rate
        rate = result.throughput[concurrency] = _throughput(plan, concurrency, expected, result.warnings)
    with _new_queue(plan) as (queue, _):
        arrivals = max(2, round(2 * plan.seconds / ARRIVAL_GAP_SECONDS))
        result.latencies = _latencies(queue, arrivals, result.warnings)
        result.enqueue_rate = _enqueue_rate(queue.enqueue, 20, plan.seconds / 3)
        if product.has_batch_call:
            result.batch_rate = _enqueue_rate(queue.enqueue_batch, BATCH_TASKS, plan.seconds / 3)
    return result


def verify(calls: list[Call], tasks: int) -> None:
    """Raise `RuntimeError` unless the handler was called exactly once for each task."""
    counted = Counter(number for number, _, _ in calls)
    expected = Counter(range(tasks))
    if counted != expected:
        missing = (expected - counted).total()
        repeated = (counted - expected).total()
        raise RuntimeError(f"of {tasks} tasks, {missing} did not run and {repeated} ran again")


@contextmanager
def _new_queue(plan: Plan) -> Iterator[tuple[Product, Storage]]:
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=plan.directory)))
        storage = Storage(directory, plan.postgres and stack.enter_context(database(plan.postgres)))
        queue: Product = pkgutil.resolve_name(plan.product)()
        stack.enter_context(queue.open(storage))
        queue.completed()  # connects and warms up the query
        yield queue, storage


def _throughput(plan: Plan, concurrency: int, rate: float, warnings: list[str]) -> float:
    """Drain a backlog sized for the expected `rate`, and repeat with a larger one if that was too brief."""
    while True:
        tasks = max(BACKLOG_TASKS_MIN, TASKS_PER_SLOT_MIN * concurrency, round(rate * plan.seconds))
        tasks = min(tasks, BACKLOG_TASKS_MAX)
        with _new_queue(plan) as (queue, storage):
            _fill(queue, storage, tasks)
            rate = _drain(queue, concurrency, tasks, warnings)
        if tasks / rate >= 0.6 * plan.seconds or tasks == BACKLOG_TASKS_MAX:
            return rate


def _fill(queue: Product, storage: Storage, tasks: int) -> None:
    for start in range(0, tasks, BATCH_TASKS):
        queue.enqueue_batch(range(start, min(start + BATCH_TASKS, tasks)))
    if storage.dsn:  # autovacuum would do this within a minute
        with psycopg.connect(storage.dsn, autocommit=True) as connection:
            tables = [name for (name,) in connection.execute(FILLED_TABLES)]
            connection.execute(f"analyze {', '.join(tables)}")
    os.sync()


def _drain(queue: Product, concurrency: int, tasks: int, warnings: list[str]) -> float:
    """Return the completions per second that the product stored, from the first handler call onward."""
    with queue.worker(concurrency) as worker:
        worker("wait", tasks)
        completed, end = _await_completions(queue, TIMED_SHARE * tasks)
        calls = _verified_calls(queue, worker, tasks, warnings)
    return completed / (end - min(started for _, _, started in calls))


def _await_completions(queue: Product, tasks: float) -> tuple[int, float]:
    """Poll until `tasks` are completed. Return the number completed and the time of that poll."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        now = time.monotonic()
        completed = queue.completed()
        if completed >= tasks:
            return completed, now
        if now > deadline:
            raise TimeoutError(f"only {completed} of {tasks:.0f} tasks were stored as completed")
        time.sleep(0.005)


def _verified_calls(queue: Product, worker: Request, tasks: int, warnings: list[str]) -> list[Call]:
    _await_completions(queue, tasks)
    calls, logged = worker("report")
    warnings += logged + queue.server_warnings()
    verify(calls, tasks)
    return calls


def _latencies(queue: Product, arrivals: int, warnings: list[str]) -> list[float]:
    """Return the delays from the start of an enqueue call to the handler call, on a default worker."""
    queue.enqueue(range(1))  # shows when the worker has started, and is not measured
    with queue.worker(None) as worker:
        worker("wait", 1)
        gaps = random.Random(0)
        for number in range(1, arrivals + 1):
            time.sleep(ARRIVAL_GAP_SECONDS * gaps.uniform(0.5, 1.5))
            queue.enqueue(range(number, number + 1))
        worker("wait", arrivals + 1)
        calls = _verified_calls(queue, worker, arrivals + 1, warnings)
    return [started - sent for number, sent, started in calls if number > 0]


def _enqueue_rate(enqueue: Callable[[range], None], step: int, seconds: float) -> float:
    start = time.monotonic()
    tasks = 0
    while True:
        enqueue(range(tasks, tasks + step))
        tasks += step
        if (elapsed := time.monotonic() - start) >= seconds:
            return tasks / elapsed
