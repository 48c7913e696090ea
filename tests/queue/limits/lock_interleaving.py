"""Run an operation between the row locks of another PostgreSQL transaction."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import psycopg

from tests.support.waiting import until

USAGE = """select from limit_states where resource = '{}'
  and queue = (select queue from queues where name = '{}') for no key update nowait"""
WAITERS = "select from pg_locks where not granted and pg_backend_pid() = any (pg_blocking_pids(pid))"


def run_between(dsn: str, first: str, operation: Callable[[], object], second: str) -> None:
    """Run an operation between two locks of another transaction. Raise if the second lock is taken."""
    with ThreadPoolExecutor(1) as pool, psycopg.connect(dsn) as other:
        assert other.execute(first.encode()).rowcount == 1
        running = pool.submit(operation)
        until(lambda: running.done() or other.execute(WAITERS).rowcount)
        assert other.execute(second.encode()).rowcount == 1
    running.result()
