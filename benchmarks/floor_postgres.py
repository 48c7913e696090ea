"""Compare Tessera on PostgreSQL with its floor: the same SQL, sent by the bare driver.

    python -m benchmarks.floor_postgres

Tessera runs a few calls on one database while its statements are recorded. libpq then sends them, already
encoded, to a copy of that database, and no result is decoded. The two take turns, each on one connection, and
every commit is durable. "Writes only" replays just the round trips that commit, on a third copy.
Set TESSERA_TEST_DSN to use an existing server.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count
from statistics import median
from unittest.mock import patch

from psycopg.conninfo import conninfo_to_dict
from psycopg.pq import ExecStatus

import tessera
from benchmarks.peers.product import BATCH_TASKS, payload
from benchmarks.postgres import report, server
from tessera.library import Tessera
from tessera.storage.postgres.connection import Connection, connect
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.pipeline import PendingResult, Pipeline, _encoded
from tessera.storage.postgres.prepared import Prepared
from tessera.testing.postgres import database

TURNS = 20
TASKS_PER_TURN_MIN = 40
BACKLOG_BATCHES = 4

Trip = list[tuple[Prepared, tuple[object, ...]]]  # the statements of a round trip, with their parameters
Workload = Callable[[Tessera], Iterator[int]]  # yields the number of tasks after each call


def enqueues(store: Tessera) -> Iterator[int]:
    """Enqueue tasks one at a time."""
    for number in count():
        store.enqueue(queue="q", kind="empty", brief=payload(number))
        yield 1


def batches(store: Tessera) -> Iterator[int]:
    """Enqueue tasks in batches."""
    while True:
        store.enqueue_batch({"queue": "q", "kind": "empty", "brief": payload(n)} for n in range(BATCH_TASKS))
        yield BATCH_TASKS


def tasks(size: int, store: Tessera) -> Iterator[int]:
    """Submit `size` results and claim as many tasks in each call, as a worker does."""
    leases = store.claim_batch("q", "w", size)
    for number in count():
        submits = [
            dict(task_id=each.task_id, fencing_token=1, output=None, idempotency_key=f"{each.task_id}:1")
            for each in leases
        ]
        response = store.submit_and_claim(submits, "q", "w", size, ["empty"], idempotency_key=f"c{number}")
        leases = response.leases
        yield len(submits)


WORKLOADS: dict[str, Workload] = {
    "single enqueues": enqueues,
    "batched enqueues": batches,
    **{f"tasks, {size} per call": partial(tasks, size) for size in (1, 8, 64)},
}


@contextmanager
def recording() -> Iterator[list[Trip]]:
    """Collect the round trips that this process makes."""
    trips: list[Trip] = []
    queued: Trip = []
    enqueue = Pipeline.enqueue
    flush = Pipeline.flush

    def record(pipeline: Pipeline, statement: Prepared, params: tuple[object, ...] = ()) -> PendingResult:
        queued.append((statement, params))
        return enqueue(pipeline, statement, params)

    def end_trip(pipeline: Pipeline) -> None:
        flush(pipeline)
        trips.append(queued.copy())
        queued.clear()

    with patch.multiple(Pipeline, enqueue=record, flush=end_trip):
        yield trips


class Replayer:
    """Sends recorded round trips through libpq."""

    def __init__(self, connection: Connection) -> None:
        self._pg = connection.pgconn
        self._pg.nonblocking = 0
        self._pg.enter_pipeline_mode()
        self._prepared: set[str] = set()

    def seconds(self, trips: list[Trip]) -> float:
        """Replay `trips`, and return how long they took."""
        texts = {statement.name: statement.text for trip in trips for statement, _ in trip}
        for name in texts.keys() - self._prepared:
            self._pg.send_prepare(name.encode(), texts[name].encode())
        self._prepared.update(texts)
        self._wait()
        encoded = [[(each.name.encode(), *_encoded(params)) for each, params in trip] for trip in trips]
        start = time.perf_counter()
        for trip in encoded:
            for query in trip:
                self._pg.send_query_prepared(*query)
            self._wait()
        return time.perf_counter() - start

    def _wait(self) -> None:
        self._pg.pipeline_sync()
        while (result := self._pg.get_result()) is None or result.status != ExecStatus.PIPELINE_SYNC:
            if result is not None and result.status == ExecStatus.FATAL_ERROR:
                raise RuntimeError(f"could not replay a statement: {result.error_message.decode()}")


def only_writes(trips: list[Trip]) -> list[Trip]:
    """Drop the round trips that lock and read, and move their `begin` to the one that commits."""
    begin = trips[0][0]
    committing = [trip for trip in trips if any(statement.name == "commit" for statement, _ in trip)]
    return [trip if trip[0] == begin else [begin, *trip] for trip in committing]


def measure(dsn: str, template: str, workload: Workload) -> tuple[int, list[float]]:
    """Return the statements per call, and the tasks per second of Tessera, its SQL and its writes."""
    with ExitStack() as stack:
        own, *copies = (stack.enter_context(database(dsn, template=template)) for _ in range(3))
        everything, writes = (Replayer(stack.enter_context(connect(Dsn(copy))[0])) for copy in copies)
        calls = workload(stack.enter_context(tessera.open(own)))
        rates = []
        for turn in range(TURNS):
            with recording() as trips:
                start = time.perf_counter()
                sizes = [next(calls)]
                while sum(sizes) < TASKS_PER_TURN_MIN:
                    sizes.append(next(calls))
                seconds = time.perf_counter() - start
            replays = [(everything, trips), (writes, only_writes(trips))]
            if turn % 2:  # the first replay of a turn tends to be slower
                replays.reverse()
            took = {replayer: replayer.seconds(sent) for replayer, sent in replays}
            durations = seconds, took[everything], took[writes]
            rates.append([sum(sizes) / duration for duration in durations])
    return sum(map(len, trips)) // len(sizes), [median(column) for column in zip(*rates, strict=True)]


def main() -> None:
    """Print the rates of each workload."""
    with server() as dsn, database(dsn) as template:
        with tessera.open(template) as store:
            store.define_queue("q")
            for _ in range(BACKLOG_BATCHES):
                next(batches(store))
        report(f"{'Tasks per second':20}{'Tessera':>12}{'Bare SQL':>12}{'Writes only':>13}  Statements")
        for name, workload in WORKLOADS.items():
            statements, (own, bare, writes) = measure(dsn, conninfo_to_dict(template)["dbname"], workload)
            report(f"{name:20}{own:12,.0f}{bare:12,.0f}{writes:13,.0f}{statements:12}")


if __name__ == "__main__":
    main()
