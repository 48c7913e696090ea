"""Count the buffers that PostgreSQL reads per task and per step while another transaction pins a snapshot.

Vacuum cannot remove row versions that are newer than the snapshot, so statements pass over more and more of
them. The counts come from `pg_stat_statements`, and do not depend on the machine's speed.
"""

from __future__ import annotations

import argparse
import itertools
from collections.abc import Callable, Sequence

import psycopg

import tessera
from tessera.testing.postgres import Server, database

SETTINGS = {"shared_preload_libraries": "pg_stat_statements", "fsync": "off"}
SAMPLE = 50  # operations per measurement
BATCH = 100
TASK = {"queue": "q", "kind": "k", "brief": {"text": "x" * 300}}
BUFFERS = "select shared_blks_hit + shared_blks_read, query from pg_stat_statements order by 1 desc"

Work = Callable[[int], None]  # runs a number of operations


def pairs(store: tessera.Tessera, total: int) -> Work:
    """Enqueue `total` tasks. The result claims and submits them: singly for a sample, or in batches."""
    for _ in range(0, total, BATCH):
        store.enqueue_batch([TASK] * BATCH)

    def work(count: int) -> None:
        size = 1 if count == SAMPLE else BATCH
        for _ in range(0, count, size):
            ids = [lease.task_id for lease in store.claim_batch("q", "w", size, kinds=["k"])]
            store.submit_batch(
                [dict(task_id=id_, fencing_token=1, output={}, idempotency_key=id_) for id_ in ids]
            )

    return work


def steps(store: tessera.Tessera, _total: int) -> Work:
    """Claim a task. The result records its steps, each in its own transaction."""
    task_id = store.enqueue(TASK)
    store.claim("q", "w")
    keys = map(str, itertools.count())

    def work(count: int) -> None:
        for key in itertools.islice(keys, count):
            store.record_steps(task_id, 1, [dict(key=key, name="step", output=1)])

    return work


def measure(
    server: str, prepare: Callable[[tessera.Tessera, int], Work], counts: Sequence[int], top: int
) -> None:
    """Print the buffers per operation before, during and after a snapshot, and the `top` statements."""

    def sample(when: str) -> None:
        work(SAMPLE)  # fills the caches
        admin.execute("select pg_stat_statements_reset()")
        work(SAMPLE)
        rows = admin.execute(BUFFERS).fetchall()
        print(f"| {prepare.__name__} | {when} | {sum(row[0] for row in rows) / SAMPLE:,.0f} |", flush=True)
        for buffers, query in rows[:top]:
            print(f"| | `{' '.join(query.split())[-100:]}` | {buffers / SAMPLE:,.0f} |")

    with database(server) as dsn, tessera.open(dsn) as store, psycopg.connect(dsn, autocommit=True) as admin:
        admin.execute("create extension pg_stat_statements")
        store.define_queue("q", lease_seconds=3_600, heartbeat_seconds=600)
        work = prepare(store, 2 * counts[-1])
        admin.execute("vacuum analyze")
        sample("no snapshot")
        with psycopg.connect(dsn) as reader:
            reader.execute("set transaction isolation level repeatable read")
            reader.execute("select 1")
            for before, after in itertools.pairwise((0, *counts)):
                work(after - before)
                sample(f"pinned for {after:,}")
        sample("released")
        admin.execute("vacuum")
        sample("vacuumed")


def main() -> None:
    """Print a Markdown table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.pinned_snapshot", description=__doc__)
    parser.add_argument("--top", type=int, default=0, help="also list this many of the costliest statements")
    top = parser.parse_args().top
    print("| Operation | Snapshot | Buffers |\n|---|---|--:|")
    with Server(settings=SETTINGS) as server:
        measure(server.dsn, pairs, (2_000, 20_000), top)
        measure(server.dsn, steps, (300, 3_000), top)


if __name__ == "__main__":
    main()
