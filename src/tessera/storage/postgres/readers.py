"""Read-only connections. Each query sees one snapshot and takes no row locks."""

from __future__ import annotations

import logging
import threading
from typing import Any

import psycopg

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import (
    DATABASE_WAIT_SECONDS_MAX,
    LOOK_SECONDS_MAX,
    READERS_MAX,
    SECOND_US,
    STANDBY_QUERY_SECONDS_MAX,
)
from tessera.storage.port import Verb
from tessera.storage.postgres.connection import (
    READ_SESSION,
    UnknownOutcome,
    connect,
    is_lost,
    translate_error,
)
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.durability import READ_NOT_REPLICATED
from tessera.storage.postgres.statements import Pipeline
from tessera.storage.read_only import ReadOnly

log = logging.getLogger("tessera.storage")
_PAUSE_SECONDS = 0.1


class PostgresSnapshot(ReadOnly):
    """A read-only view of the store: one snapshot and one timestamp."""

    __slots__ = ("_pipeline", "_prepared", "now", "version", "writable")

    def __init__(self, database: Database, pipeline: Pipeline) -> None:
        self._prepared = database.prepared
        self._pipeline = pipeline
        pipeline.enqueue(self._prepared["begin_snapshot"])
        queued = pipeline.enqueue(self._prepared["opening"], (database.clock.scripted(),))
        self.version = database.disk.query_version(pipeline)
        pipeline.flush()
        opening = queued.only()
        self.writable = not (database.disk.is_waiting or opening.unseen)
        self.now = database.clock.instant(opening.now, opening.last)

    def one(self, name: str, /, **params: object) -> Any:
        rows = self.all(name, **params)
        return rows[0] if rows else None

    def all(self, name: str, /, **params: object) -> list[Any]:
        statement = self._prepared[name]
        return self._pipeline.run(statement, statement.bind(params)).rows


class Readers:
    """A small pool of read connections, opened on demand. Each is used by one thread at a time."""

    def __init__(self, database: Database, *, provisional: bool = False) -> None:
        """Create the pool. With `provisional`, queries may return data that is not on disk yet."""
        self._database = database
        self._provisional = provisional
        self._open: list[Pipeline] = []  # idle connections
        self._slots = READERS_MAX  # how many more may be opened
        self._changed = threading.Condition()
        self._connect_error: Unavailable | None = None  # the error from the last connection attempt
        self._closed = False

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
        if (
            (failure := self._connect_error)
            and not self._open
            and self._database.runtime.elapsed_us() >= until
        ):
            raise Unavailable(failure.detail, definite=True, inside=failure.inside)
        losses = 0
        while True:
            pipeline = self._take()
            try:
                pipeline = pipeline or self._connected()
                return self._run_query(pipeline, query, args)
            except psycopg.Error as error:
                lost = pipeline is not None and is_lost(pipeline.connection, error)
                if lost:  # the others are probably lost too, and each could take seconds to show it
                    self._close_idle()
                losses += lost  # always retry the first loss, even after the deadline
                if not lost or not self._pause_for_retry(until, losses == 1):
                    translated = translate_error(error)
                    log.warning("query failed with %s: %s", type(error).__name__, translated)
                    raise translated from error
            except Unavailable as rejection:
                if pipeline is not None or not self._pause_for_retry(until):
                    log.log(logging.WARNING, "query failed: %s", rejection)
                    raise
            finally:
                self._give_back(pipeline)

    def close(self) -> None:
        """Wait for running queries, then close all connections."""
        with self._changed:
            self._closed = True
            self._changed.notify_all()  # wake threads that are waiting for a connection
            self._changed.wait_for(
                lambda: self._slots + len(self._open) == READERS_MAX, timeout=LOOK_SECONDS_MAX
            )
            self._close_idle()

    def _close_idle(self) -> None:
        with self._changed:
            while self._open:
                self._open.pop().connection.close()
                self._slots += 1

    def _take(self) -> Pipeline | None:
        """Take an idle connection from the pool, or return None if the caller should open a new one.

        None means that a slot in the pool is now reserved for the new connection. If the pool is full and
        every connection is busy, this waits, and raises `Unavailable` after a timeout.
        """
        with self._changed:
            free = self._changed.wait_for(
                lambda: self._open or self._slots or self._closed, timeout=DATABASE_WAIT_SECONDS_MAX
            )
            if self._closed:
                raise Unavailable("the store is closed", definite=True)
            if not free:
                raise Unavailable("all read connections are busy with long queries; try again", definite=True)
            if self._open:
                return self._open.pop()
            self._slots -= 1
            return None

    def _give_back(self, pipeline: Pipeline | None) -> None:
        with self._changed:
            if pipeline is None or pipeline.connection.closed:
                self._slots += 1
            else:
                self._open.append(pipeline)
            self._changed.notify_all()

    def _connected(self) -> Pipeline:
        try:
            pipeline = Pipeline(connect(self._database.dsn, READ_SESSION)[0])
        except Unavailable as failure:
            self._connect_error = failure
            raise
        self._connect_error = None
        return pipeline

    def _run_query(self, pipeline: Pipeline, query: Verb, args: tuple[Any, ...]) -> Any:
        """Run a query, and wait until the data that it saw is durable.

        Commits are visible before they reach the disk. Waiting ensures that a crash cannot undo data that was
        already returned.
        """
        database, rejection = self._database, None
        try:
            tx = PostgresSnapshot(database, pipeline)
            try:
                result = query(tx, database.runtime, *args)
            except TesseraError as error:
                rejection = error
            pipeline.run(database.prepared["commit"])
            provisional = self._provisional or getattr(query, "provisional", False)
            if not (database.disk.is_safe(tx.version) or provisional):
                self._await(pipeline)
        except BaseException:
            self._rollback(pipeline)
            raise
        if rejection is not None:
            raise rejection
        return result

    def _await(self, pipeline: Pipeline) -> None:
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
