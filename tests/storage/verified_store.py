"""A PostgreSQL test store that is checked for consistency after use."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager

import psycopg

import tessera
from tessera.core.runtime import real_runtime
from tessera.storage.jobs import Job
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.pool import Pool, Use
from tessera.storage.postgres.write_queue import WriteQueue
from tests.support.waiting import until

QUEUE = {"lease_seconds": 3_600, "heartbeat_seconds": 600}
LOCK_LOG = "select pg_advisory_xact_lock(1413829459, 2)"  # as every release does before it appends events
_WAITING = """select from pg_locks join pg_stat_activity using (pid)
  where not granted and datname = current_database()"""


@contextmanager
def verified_store(dsn: str) -> Iterator[tessera.Tessera]:
    """Yield a store with the queue `q`, then check its counts and verify it."""
    with tessera.open(dsn) as store:
        store.define_queue("q", **QUEUE)
        yield store
        assert store.counts(recount=True).agree
        assert store.verify().ok


def run_batch(dsn: str, jobs: list[Job]) -> list[list[Job]]:
    """Queue jobs so that they begin in one transaction. Return them as they were delivered."""
    delivered: list[list[Job]] = []
    with (
        closing(Pool(Database(Dsn(dsn), real_runtime()))) as pool,
        closing(WriteQueue(pool, Use.WRITE, delivered.append)) as queue,
    ):
        with queue._changed:
            for job in jobs:
                queue.add(job)
        until(lambda: sum(map(len, delivered)) == len(jobs))
    return delivered


def wait_for_lock_waiter(dsn: str) -> None:
    """Block until some session is waiting for a lock in the database."""
    with psycopg.connect(dsn, autocommit=True) as observer:
        until(lambda: observer.execute(_WAITING).fetchone() is not None)
