"""Compare a worker on a file with its floor: the same SQL, run by the bare driver.

    python -m benchmarks.floor_sqlite

A worker drains a backlog while its statements are recorded. Each round then times a worker, those statements,
and only their writes, on copies of the store as it was before. Every commit is synced.
"""

from __future__ import annotations

import os
import shutil
import tempfile
import time
from contextlib import closing
from pathlib import Path
from statistics import median

import apsw

import tessera
from benchmarks.peers.product import payload
from tessera.core.system.disk_writes import fdatasync
from tessera.storage.sqlite.connection import connect
from tessera.storage.sqlite.wal import CHECKPOINT_COMMITS

ROUNDS = 3
TASKS = {1: 1_000, 8: 4_000}  # by concurrency

Statements = list[tuple[str, object]]  # the SQL and its parameters


def drain(path: Path, concurrency: int) -> float:
    """Run a worker until the queue is empty. Return the seconds from its first task to its last."""
    worker = tessera.Worker("q", path, parallel=concurrency)
    calls = []

    @worker.handles("empty")
    async def empty(lease: tessera.Lease, context: tessera.Context) -> None:
        calls.append(time.perf_counter())

    worker.run(drain=True)
    return calls[-1] - calls[0]


def record(path: Path, concurrency: int) -> Statements:
    """Return the statements that a worker runs on its write connection, which is the busiest."""
    traces: list[Statements] = []

    def trace(connection: apsw.Connection) -> None:
        traces.append(statements := [])
        connection.exec_trace = lambda _, text, params: statements.append((text, params)) or True

    apsw.connection_hooks.append(trace)
    drain(path, concurrency)
    apsw.connection_hooks.remove(trace)
    return max(traces, key=len)


def replay(path: Path, statements: Statements) -> float:
    """Run the statements, with Tessera's syncs and checkpoints. Return how long they took."""
    with closing(connect(str(path))) as connection, open(f"{path}-wal", "ab") as wal:
        execute = connection.cursor().execute
        commits = 0
        start = time.perf_counter()
        for text, params in statements:
            execute(text, params).fetchall()
            if text == "commit":
                fdatasync(wal.fileno())
                commits += 1
                if commits % CHECKPOINT_COMMITS == 0:
                    connection.wal_checkpoint()
        return time.perf_counter() - start


def measure(directory: Path, concurrency: int, tasks: int) -> list[float]:
    """Return the tasks per second of the worker, of its SQL, and of its writes."""
    template = directory / f"{concurrency}.db"
    with tessera.open(template) as store:
        store.define_queue("q")
        for _ in range(tasks // 500):
            store.enqueue_batch({"queue": "q", "kind": "empty", "brief": payload(n)} for n in range(500))

    def copy() -> Path:
        path = shutil.copy(template, tempfile.mkdtemp(dir=directory))
        os.sync()
        return Path(path)

    statements = record(copy(), concurrency)
    writes = [each for each in statements if not each[0].startswith("select")]
    rounds = [
        (drain(copy(), concurrency), replay(copy(), statements), replay(copy(), writes))
        for _ in range(ROUNDS)
    ]
    return [tasks / median(seconds) for seconds in zip(*rounds, strict=True)]


def main() -> None:
    """Print the rates at each concurrency."""
    print(f"{'Tasks per second':20}{'Tessera':>12}{'Bare SQL':>12}{'Writes only':>13}")
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        for concurrency, tasks in TASKS.items():
            own, bare, writes = measure(Path(directory), concurrency, tasks)
            print(f"{f'concurrency {concurrency}':20}{own:12,.0f}{bare:12,.0f}{writes:13,.0f}")


if __name__ == "__main__":
    main()
