"""Read-only connections. Each query sees one snapshot and takes no row locks."""

from __future__ import annotations

import logging
import threading
from typing import Any

import psycopg

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import (
    LOOK_SECONDS_MAX,
    PATIENCE_SECONDS_MAX,
    READERS_MAX,
    SECOND_US,
    WAITING_LOOK_SECONDS_MAX,
)
from tessera.storage.port import Verb
from tessera.storage.postgres.connection import LOOKING, UnknownOutcome, connect, is_lost, refusal_of
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.durability import NOT_SEEN
from tessera.storage.postgres.statements import Link
from tessera.storage.read_only import ReadOnly

log = logging.getLogger("tessera.storage")
_PAUSE_SECONDS = 0.1


class PostgresSnapshot(ReadOnly):
    """A read-only view of the store: one snapshot and one timestamp."""

    __slots__ = ("_link", "_prepared", "looked", "now", "opening", "settled", "writable")

    def __init__(self, database: Database, link: Link) -> None:
        self._prepared = database.prepared
        self._link = link
        link.ask(self._prepared["begin_snapshot"])
        asked = link.ask(self._prepared["opening"], (database.clock.scripted(),))
        self.looked = database.disk.look(link)
        link.flush()
        self.opening = opening = asked.only()
        self.writable = not (database.disk.is_waiting or opening.unseen)
        self.now = database.clock.instant(opening.now, opening.last)
        self.settled = 0

    def one(self, name: str, /, **params: object) -> Any:
        rows = self.all(name, **params)
        return rows[0] if rows else None

    def all(self, name: str, /, **params: object) -> list[Any]:
        statement = self._prepared[name]
        return self._link.run(statement, statement.bind(params)).rows


class Readers:
    """A small pool of read connections, opened on demand. Each is used by one thread at a time."""

    def __init__(self, database: Database, *, provisional: bool = False) -> None:
        """Create the pool. With `provisional`, queries may return data that is not on disk yet."""
        self._database = database
        self._provisional = provisional
        self._open: list[Link] = []  # idle connections
        self._places = READERS_MAX  # how many more may be opened
        self._changed = threading.Condition()
        self._gone: Unavailable | None = None  # the error from the last connection attempt
        self._closed = False

    def until(self) -> int:
        """Return the deadline for a query that starts now, if the database is unreachable."""
        return self._database.runtime.elapsed_us() + PATIENCE_SECONDS_MAX * SECOND_US

    def read(self, look: Verb, *args: Any) -> Any:
        """Run a query, retrying after a lost connection. Raises `Unavailable` at the deadline."""
        return self.read_until(self.until(), look, *args)

    def read_until(self, until: int, look: Verb, *args: Any) -> Any:
        """Run a query like `read`, with a deadline obtained earlier from `until`."""
        if (gone := self._gone) and not self._open and self._database.runtime.elapsed_us() >= until:
            raise Unavailable(gone.detail, definite=True, inside=gone.inside)
        losses = 0
        while True:
            link = self._take()
            try:
                link = link or self._connected()
                return self._look(link, look, args)
            except psycopg.Error as error:
                lost = link is not None and is_lost(link.connection, error)
                losses += lost  # always retry the first loss, even after the deadline
                if not lost or not self._patient(until, losses == 1):
                    log.log(logging.WARNING, "query failed: %s", type(error).__name__)
                    raise refusal_of(error) from error
            except Unavailable as refusal:
                if link is not None or not self._patient(until):
                    log.log(logging.WARNING, "query failed: %s", refusal)
                    raise
            finally:
                self._give_back(link)

    def close(self) -> None:
        """Wait for running queries, then close all connections."""
        with self._changed:
            self._closed = True
            self._changed.notify_all()  # wake threads that are waiting for a connection
            self._changed.wait_for(
                lambda: self._places + len(self._open) == READERS_MAX, timeout=LOOK_SECONDS_MAX
            )
            while self._open:
                self._open.pop().connection.close()
                self._places += 1

    def _take(self) -> Link | None:
        """Return an idle connection, or None after reserving a slot for a new one.

        Idle connections come first, so that queries still run when the server accepts no more connections.
        """
        with self._changed:
            free = self._changed.wait_for(
                lambda: self._open or self._places or self._closed, timeout=PATIENCE_SECONDS_MAX
            )
            if self._closed:
                raise Unavailable("the store is closed", definite=True)
            if not free:
                raise Unavailable("all read connections are busy with long queries; try again", definite=True)
            if self._open:
                return self._open.pop()
            self._places -= 1
            return None

    def _give_back(self, link: Link | None) -> None:
        with self._changed:
            if link is None or link.connection.closed:
                self._places += 1
            else:
                self._open.append(link)
            self._changed.notify_all()

    def _connected(self) -> Link:
        try:
            link = Link(connect(self._database.dsn, LOOKING)[0])
        except Unavailable as gone:
            self._gone = gone
            raise
        self._gone = None
        return link

    def _look(self, link: Link, look: Verb, args: tuple[Any, ...]) -> Any:
        """Run a query, and return once everything it may have seen is durable."""
        database, refusal = self._database, None
        try:
            tx = PostgresSnapshot(database, link)
            try:
                answer = look(tx, database.runtime, *args)
            except TesseraError as error:
                refusal = error
            link.run(database.prepared["commit"])
            provisional = self._provisional or getattr(look, "provisional", False)
            if not (database.disk.is_safe(tx.looked) or provisional):
                self._await(tx, link)
        except BaseException:
            self._undo(link)
            raise
        if refusal is not None:
            raise refusal
        return answer

    def _await(self, tx: PostgresSnapshot, link: Link) -> None:
        """Wait until the data that a query saw is durable.

        The timeout is shorter while no standby is confirming commits, since a query is safe to retry.
        """
        disk = self._database.disk
        try:
            disk.await_seen(
                link, tx.looked, tx.opening, WAITING_LOOK_SECONDS_MAX if disk.is_waiting else None
            )
        except UnknownOutcome:
            raise Unavailable(NOT_SEEN, definite=True) from None

    def _undo(self, link: Link) -> None:
        try:
            link.forget()
            if not link.connection.closed:
                link.run(self._database.prepared["rollback"])
        except psycopg.Error:
            link.connection.close()

    def _patient(self, until: int, in_any_case: bool = False) -> bool:
        """Pause before a retry. Return False if the deadline has passed or the store is closing."""
        closing = self._database.closing.wait(_PAUSE_SECONDS)
        return not closing and (in_any_case or self._database.runtime.elapsed_us() < until)
