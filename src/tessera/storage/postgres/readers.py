"""Runs read-only operations on PostgreSQL. Each sees one snapshot and takes no row locks.

A result is returned only once the data that it saw is on disk, unless the query is marked `provisional`. A
`Loan` is a connection that is borrowed from the pool, which may need it back for a running task.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import psycopg

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import CONNECT_SECONDS_MAX, DATABASE_WAIT_SECONDS_MAX, SECOND_US
from tessera.core.loggers import get_logger
from tessera.storage.port import Verb
from tessera.storage.postgres.connection import UnknownOutcome, is_lost, translate_error
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.durability import READ_NOT_REPLICATED
from tessera.storage.postgres.pipeline import Pipeline
from tessera.storage.postgres.pool import Busy, Loan, Pool, Use
from tessera.storage.transactions import ReadOnly

STANDBY_QUERY_SECONDS_MAX: Final = 2  # how long a query waits for a standby that is already lagging

log = get_logger("tessera.storage")
_PAUSE_SECONDS = 0.1
_INTERRUPTED = (
    "the query was interrupted, because a running task needed the last database connection; "
    "try again, or allow more connections"
)


class PostgresSnapshot(ReadOnly):
    """A read-only view of the store: one snapshot and one timestamp."""

    __slots__ = ("_before_statement", "_pipeline", "_prepared", "inbox", "now", "version", "writable")

    def __init__(self, database: Database, pipeline: Pipeline, before_statement: Callable[[], None]) -> None:
        self._before_statement = before_statement
        self._prepared = database.prepared
        self._pipeline = pipeline
        pipeline.enqueue(self._prepared["begin_snapshot"])
        queued = pipeline.enqueue(self._prepared["opening"], (database.clock.scripted(),))
        self.version = database.disk.query_version(pipeline)
        pipeline.flush()
        opening = queued.only()
        self.writable = not (database.disk.is_waiting or opening.unseen)
        self.inbox = opening.inbox if self.writable else None
        self.now = database.clock.instant(opening.now, opening.last)

    def all(self, name: str, /, **params: object) -> list[Any]:
        self._before_statement()
        statement = self._prepared[name]
        return self._pipeline.run(statement, statement.bind(params)).rows


class Readers:
    """Runs queries in their callers' threads, on borrowed connections."""

    def __init__(self, pool: Pool, *, provisional: bool = False) -> None:
        """With `provisional`, queries may return data that is not on disk yet."""
        self._pool = pool
        self._database = pool.database
        self._provisional = provisional

    def until(self) -> int:
        """Return the time at which a query that starts now should give up on an unreachable database."""
        return self._database.runtime.elapsed_us() + DATABASE_WAIT_SECONDS_MAX * SECOND_US

    def read(self, query: Verb, *args: Any) -> Any:
        """Run a query, retrying after a lost connection. Raises `Unavailable` at the deadline."""
        return self.read_until(self.until(), query, *args)

    def read_until(self, until: int, query: Verb, *args: Any) -> Any:
        """Run a query, retrying after a lost connection.

        `until` is when to give up, in microseconds on the monotonic clock (`runtime.elapsed_us()`).
        """
        if self._database.runtime.elapsed_us() >= until and (outage := self._pool.outage):
            raise outage
        losses = 0
        while True:
            loan = None
            try:
                with self._pool.borrow(Use.READ, DATABASE_WAIT_SECONDS_MAX) as loan:
                    return self._run_interruptibly(loan, query, args)
            except psycopg.Error as error:
                lost = loan is not None and is_lost(loan.pipeline.connection, error)
                if lost:
                    losses += 1
                if not lost or not self._pause_for_retry(until, ignore_deadline=losses == 1):
                    translated = translate_error(error)
                    log.warning("query failed with %s: %s", type(error).__name__, translated)
                    raise translated from error
            except Unavailable as rejection:
                if loan is not None or isinstance(rejection, Busy) or not self._pause_for_retry(until):
                    log.warning("query failed: %s", rejection)
                    raise

    def _run_interruptibly(self, loan: Loan, query: Verb, args: tuple[Any, ...]) -> Any:
        """Run a query, but raise `Unavailable` if a heartbeat or a result needs its connection."""
        connection = loan.pipeline.connection
        usual = connection.on_silence

        def give_way() -> None:
            if self._pool.wants_back(loan):
                raise Unavailable(_INTERRUPTED, definite=True)

        def on_silence(seconds: float) -> None:
            if connection.in_transaction and self._pool.wants_back(loan):
                connection.cancel_safe(timeout=CONNECT_SECONDS_MAX)  # even a full server accepts this
            usual(seconds)

        connection.on_silence = on_silence
        try:
            return self._run_query(loan, query, args, give_way)
        except psycopg.errors.QueryCanceled:
            give_way()
            raise
        finally:
            connection.on_silence = usual

    def _run_query(
        self,
        loan: Loan,
        query: Verb,
        args: tuple[Any, ...],
        before_statement: Callable[[], None],
    ) -> Any:
        """Run a query, and wait until the data that it saw is durable.

        Commits are visible before they reach the disk. Waiting ensures that a crash cannot undo data that was
        already returned.
        """
        database = self._database
        pipeline = loan.pipeline
        rejection = None
        try:
            tx = PostgresSnapshot(database, pipeline, before_statement)
            try:
                result = query(tx, database.runtime, *args)
            except TesseraError as error:
                rejection = error
            pipeline.run(database.prepared["commit"])
            provisional = self._provisional or getattr(query, "provisional", False)
            if not (database.disk.is_safe(tx.version) or provisional):
                self._wait_until_durable(pipeline)
        except BaseException:
            self._rollback(pipeline)
            raise
        if rejection is not None:
            raise rejection
        return result

    def _wait_until_durable(self, pipeline: Pipeline) -> None:
        """Wait until every visible commit is on disk.

        Commits become visible before they are synced, so a query could otherwise return data that a crash
        then loses. With synchronous replication, raises `Unavailable` if no standby confirms the commits in
        time.
        """
        disk = self._database.disk
        try:
            disk.make_durable(pipeline, STANDBY_QUERY_SECONDS_MAX if disk.is_waiting else None)
        except UnknownOutcome:
            raise Unavailable(READ_NOT_REPLICATED, definite=True) from None

    def _rollback(self, pipeline: Pipeline) -> None:
        try:
            pipeline.forget()
            if not pipeline.connection.closed:
                pipeline.run(self._database.prepared["rollback"])
        except psycopg.Error:
            pipeline.connection.close()

    def _pause_for_retry(self, until: int, ignore_deadline: bool = False) -> bool:
        """Pause before a retry. Return False if the deadline has passed or the store is closing."""
        closing = self._database.closing.wait(_PAUSE_SECONDS)
        return not closing and (ignore_deadline or self._database.runtime.elapsed_us() < until)
