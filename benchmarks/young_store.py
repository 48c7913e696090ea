"""Compare the SQL time per task of a young PostgreSQL store with that of an analyzed one.

    python -m benchmarks.young_store

Both stores are analyzed while they have a few tasks, and cache their plans. Another client then adds a
backlog. Only one store is analyzed again: the other is as it would be until autovacuum returns. The two take
turns, and times come from `pg_stat_statements`, including planning.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from statistics import fmean

import psycopg

import tessera
from benchmarks.peers.product import payload
from benchmarks.postgres import report
from tessera.core.runtime import Runtime
from tessera.library import Tessera
from tessera.testing.postgres import Server, database

BACKLOGS = (2_000, 20_000)
TURNS = 20
TASKS_PER_TURN = 48
SETTINGS = {
    "autovacuum": "off",
    "shared_preload_libraries": "pg_stat_statements",
    "pg_stat_statements.track_planning": "on",
}
SPENT = """
select sum(total_plan_time + total_exec_time), sum(shared_blks_hit + shared_blks_read)::bigint
from pg_stat_statements s join pg_database d on d.oid = s.dbid where datname = current_database()
  and query not like '%pg_stat_statements%'"""

Workload = Callable[[Tessera, int], None]


def enqueue(store: Tessera, tasks: int) -> None:
    """Enqueue a batch of tasks."""
    store.enqueue_batch({"queue": "q", "kind": "k", "brief": payload(number)} for number in range(tasks))


def run_tasks(size: int, kinds: list[str] | None, store: Tessera, tasks: int) -> None:
    """Enqueue, claim and submit tasks, at most `size` per call."""
    for _ in range(0, tasks, size):
        enqueue(store, min(size, tasks))
        store.submit_batch(
            dict(task_id=lease.task_id, fencing_token=1, output=None, idempotency_key=lease.task_id)
            for lease in store.claim_batch("q", "w", size, kinds)
        )


def read_tasks(store: Tessera, tasks: int) -> None:
    """Look up a task repeatedly."""
    for _ in range(tasks):
        store.task("first")


WORKLOADS: dict[str, Workload] = {
    "tasks in batches": partial(run_tasks, 16, ["k"]),
    "single tasks": partial(run_tasks, 1, None),
    "reads": read_tasks,
}


@contextmanager
def grown_store(
    dsn: str, backlog: int, *, is_analyzed: bool, runtime: Runtime | None = None
) -> Iterator[Tessera]:
    """Yield a store that cached its plans before it grew."""
    with tessera.open(dsn, runtime=runtime) as store, psycopg.connect(dsn, autocommit=True) as server:
        server.execute("create extension pg_stat_statements")
        store.define_queue("q")
        store.enqueue(queue="q", kind="k", brief={}, task_id="first")
        run_tasks(16, None, store, 2)
        server.execute("vacuum analyze")
        for workload in WORKLOADS.values():
            workload(store, 2)
        read_tasks(store, 10)  # a read's plan is cached after five calls
        with tessera.open(dsn, runtime=runtime) as producer:
            for _ in range(backlog // 1_000):
                enqueue(producer, 1_000)
        if is_analyzed:
            server.execute("analyze")
        yield store


def cost_per_task(dsn: str, store: Tessera, workload: Workload) -> tuple[float, float]:
    """Run one turn of a workload, and return the milliseconds of SQL and the buffers per task."""
    with psycopg.connect(dsn, autocommit=True) as server:
        server.execute("select pg_stat_statements_reset()")
        workload(store, TASKS_PER_TURN)
        [(milliseconds, buffers)] = server.execute(SPENT)
    return milliseconds / TASKS_PER_TURN, buffers / TASKS_PER_TURN


def compare(server: Server, backlog: int) -> None:
    """Print each workload's costs on both stores."""
    with (
        database(server.dsn) as analyzed_dsn,
        database(server.dsn) as young_dsn,
        grown_store(analyzed_dsn, backlog, is_analyzed=True) as analyzed,
        grown_store(young_dsn, backlog, is_analyzed=False) as young,
    ):
        for name, workload in WORKLOADS.items():
            turns = [
                cost_per_task(young_dsn, young, workload) + cost_per_task(analyzed_dsn, analyzed, workload)
                for _ in range(TURNS)
            ]
            young_ms, young_buffers, analyzed_ms, analyzed_buffers = map(fmean, zip(*turns, strict=True))
            times = f"{young_ms:8.2f}{analyzed_ms:10.2f}{young_ms / analyzed_ms:7.2f}"
            report(f"{name:20}{backlog:8,}{times}{young_buffers / analyzed_buffers:18.2f}")


def main() -> None:
    """Print the comparison for each size of backlog."""
    report(f"{'ms of SQL per task':20} Backlog   Young  Analyzed  Ratio  Ratio of buffers")
    with Server(settings=SETTINGS) as server:
        for backlog in BACKLOGS:
            compare(server, backlog)


if __name__ == "__main__":
    main()
