"""The connections of one engine, which writes, reads and the listener borrow from `psycopg_pool`.

Its pools serve borrowers in the order of their arrival, so one connection has a pool of its own: the
*reserve*. The listener uses it until long reads or lock waits stall all the shared connections. It then
serves other transactions, none of which may block it for long. All of them give way to a *heartbeat*, the
write with which a worker keeps its lease on a task.

Why: docs/decisions/postgres.md#a-process-has-one-pool
"""

from __future__ import annotations

import logging
import math
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from copy import copy
from enum import Enum, auto
from types import SimpleNamespace
from typing import Any, cast

from psycopg_pool import ConnectionPool, PoolClosed, PoolTimeout

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import POOL_CONNECTIONS, QUERY_WAIT_SECONDS_MAX
from tessera.core.loggers import get_logger
from tessera.storage.postgres.connection import READ_SETTINGS, Connection, translate_error
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.pipeline import Pipeline
from tessera.storage.postgres.writer import Writer

log = get_logger("tessera.storage")

STALL_SECONDS = 0.25  # the reserve is lent once no other connection has been available for this long
RESERVE_SECONDS_MAX = 1  # how long a lock wait or a read on the reserve may delay a heartbeat
IDLE_SECONDS = 5  # one connection closes after each period of this length in which it was not needed
_RECONNECT_SECONDS = 1  # between attempts to connect
_BRIEF_SECONDS = 0.005  # `psycopg_pool` lends nothing with a timeout of zero
_BRIEF_LOCK_WAITS = {"lock_timeout": f"{RESERVE_SECONDS_MAX}s"}
_NAME = "tessera-pool"


class Use(Enum):
    """What a connection is borrowed for."""

    HEARTBEAT = auto()
    RESULT = auto()  # any other write by a lease's holder
    WRITE = auto()
    READ = auto()
    LISTEN = auto()


class Busy(Unavailable):
    """No connection became available in time."""


class Loan:
    """A request for a connection. The annotated attributes are set once it is granted."""

    writer: Writer
    pipeline: Pipeline
    is_reserve: bool  # heartbeats may have no other connection
    source: _Connections

    def __init__(self, use: Use) -> None:
        self.use = use
        self.waited_seconds = 0.0


class _Connections(ConnectionPool[Connection]):
    def __del__(self) -> None:
        if not sys.is_finalizing():  # it would wait for threads that no longer run
            super().__del__()


class Pool:
    """Lends connections, to heartbeats first. Safe to use from any thread."""

    def __init__(self, database: Database, default_size: int = POOL_CONNECTIONS) -> None:
        """Take over the connection that `database` opened at startup."""
        self.database = database
        self._size = database.dsn.pool_size or default_size
        self._changed = threading.Condition()
        self._writers: dict[Connection, Writer] = {}
        self._reserved: Connection | None = None
        # The connection that was returned last. `psycopg_pool` would lend the one with the coldest caches.
        self._warm: tuple[_Connections, Connection] | None = None
        self._loans: list[Loan] = []
        self._waiting: list[Loan] = []
        self._is_stalled = self._is_closed = False
        self._refusal: TesseraError | None = None  # why the last attempt to connect failed
        self._sources = {is_reserve: self._new_source(is_reserve) for is_reserve in (False, True)}
        self._sources[
            False
        ].wait()  # the shared pool; otherwise the first borrower would cause a second connection
        database.borrow = self._borrow_urgently

    @contextmanager
    def borrow(self, use: Use, seconds: float = math.inf) -> Iterator[Loan]:
        """Lend a connection for a `with` block, which must leave no transaction open.

        Raises `Busy` after waiting for `seconds`, and `Unavailable` if the database cannot be reached.
        """
        loan = Loan(use)
        try:
            self._acquire(loan, seconds)
            if use is Use.READ:
                loan.pipeline.connection.override(READ_SETTINGS, plan_prefix="r_")
            else:
                is_brief = loan.is_reserve and use in (Use.RESULT, Use.WRITE)
                loan.pipeline.connection.override(_BRIEF_LOCK_WAITS if is_brief else {})
            yield loan
        finally:
            self._release(loan)

    def wants_back(self, loan: Loan) -> bool:
        """Return True if the listener or a read must give up its connection."""
        with self._changed:
            if loan.use is Use.LISTEN:
                return self._is_stalled and bool(self._waiting)
            urgent = (waiter for waiter in self._waiting if waiter.use in (Use.HEARTBEAT, Use.RESULT))
            is_overdue = any(waiter.waited_seconds >= RESERVE_SECONDS_MAX for waiter in urgent)
            return is_overdue and (loan.is_reserve or self._lacks_reserve())

    @property
    def outage(self) -> TesseraError | None:
        """The last error from connecting, if no connection is open."""
        return None if self._open else copy(self._refusal)

    def close(self) -> None:
        """Disconnect, and wait for running reads. Any other borrowed connection closes on its return."""
        with self._changed:
            self._is_closed = True
            self._return_warm()
        for source in self._sources.values():
            source.close(QUERY_WAIT_SECONDS_MAX)
        with self._changed:
            self._changed.wait_for(lambda: not _has(self._loans, Use.READ), QUERY_WAIT_SECONDS_MAX)

    @property
    def _open(self) -> int:
        return sum(not connection.closed for connection in self._writers)

    def _lacks_reserve(self) -> bool:
        """Return True if the server is full, so that the shared connections must stand in for the reserve."""
        return self._refusal is not None and (self._reserved is None or self._reserved.closed)

    @contextmanager
    def _borrow_urgently(self, seconds: float) -> Iterator[Pipeline]:
        """Lend a connection to a borrower that has lost its own, whose place in the pool is freed first."""
        for lost in [loan for loan in self._loans.copy() if loan.writer.pipeline is None]:
            self._release(lost)
        with self.borrow(Use.HEARTBEAT, seconds) as loan:
            yield loan.pipeline

    def _acquire(self, loan: Loan, seconds: float) -> None:
        self._waiting.append(loan)
        while not self._try_sources(loan, min(seconds, STALL_SECONDS)):
            loan.waited_seconds += STALL_SECONDS
            if self._is_closed:
                raise Unavailable("the store is closed", definite=True)
            if outage := self.outage:
                raise outage
            if loan.waited_seconds >= seconds:
                raise Busy(
                    f"all database connections are busy; try again, or {self._remedy()}", definite=True
                )

    def _remedy(self) -> str:
        if self.database.is_pooled:
            return "check whether long transactions hold all of the connection pooler's server connections"
        return "raise pool_size in the store's URL"

    def _try_sources(self, loan: Loan, seconds: float) -> bool:
        """Wait for a shared connection or, during a stall, for the reserve. Return True if granted."""
        if loan.use is Use.LISTEN:
            if not self._is_stalled:
                return self._take(loan, seconds, is_reserve=True)
            self.database.closing.wait(seconds)
            return False
        # A read gets the reserve only if no other read is running. A write does not get it while the database
        # waits for a standby, because only reads work then.
        is_barred = _has(self._loans, Use.READ) if loan.use is Use.READ else self.database.disk.is_waiting
        may_take_reserve = self._is_stalled and not is_barred
        awaits_reserve = may_take_reserve and not self._lacks_reserve()
        if self._take(loan, 0 if awaits_reserve else seconds, is_reserve=False):
            self._is_stalled = False
            return True
        self._is_stalled |= seconds == STALL_SECONDS  # a shorter wait does not prove a stall
        return may_take_reserve and self._take(loan, seconds if awaits_reserve else 0, is_reserve=True)

    def _take(self, loan: Loan, seconds: float, *, is_reserve: bool) -> bool:
        """Grant a connection from one pool, unless a heartbeat needs it. Return False after `seconds`."""
        while borrowed := self._get(seconds, is_reserve):
            source, connection = borrowed
            with self._changed:
                if loan.use is Use.HEARTBEAT or not _has(self._waiting, Use.HEARTBEAT):
                    connection.before_close = None
                    loan.writer = self._writers[connection]
                    loan.pipeline = cast(Pipeline, loan.writer.pipeline)
                    loan.is_reserve = is_reserve or self._lacks_reserve()
                    loan.source = source
                    self._loans.append(loan)
                    self._waiting.remove(loan)
                    self._changed.notify_all()
                    return True
                source.putconn(connection)
                if not self._changed.wait_for(lambda: not _has(self._waiting, Use.HEARTBEAT), seconds):
                    break
        return False

    def _get(self, seconds: float, is_reserve: bool) -> tuple[_Connections, Connection] | None:
        with self._changed:
            if self._warm and not is_reserve:
                warm, self._warm = self._warm, None
                return warm
        source = self._sources[is_reserve]
        try:
            if not self._is_closed:
                source.open()  # most processes never need the reserve's threads
            return source, source.getconn(seconds or _BRIEF_SECONDS)
        except (PoolTimeout, PoolClosed):
            return None
        except (KeyboardInterrupt, SystemExit):  # `source` would lose a connection to this dead request
            self._sources[is_reserve] = self._new_source(is_reserve)
            source.close(0)
            raise

    def _release(self, loan: Loan) -> None:
        with self._changed:
            self._changed.notify_all()
            if loan in self._waiting:
                self._waiting.remove(loan)
            if loan not in self._loans:
                return
            self._loans.remove(loan)
            connection = loan.pipeline.connection
            connection.before_close = loan.writer.close
            if connection.closed and connection.is_silent:
                self._replace_all()  # the others probably are too, and each would take seconds to show it
            if self._waiting or self._is_closed or loan.is_reserve or connection.closed:
                loan.source.putconn(connection)
            else:
                self._return_warm()
                self._warm = loan.source, connection

    def _return_warm(self) -> None:
        warm, self._warm = self._warm, None
        if warm:
            warm[0].putconn(warm[1])

    def _replace_all(self) -> None:
        for connection in self._writers:
            connection.before_close = None
        self._return_warm()
        for source in self._sources.values():
            source.drain()

    def _new_source(self, is_reserve: bool) -> _Connections:
        """Open a pool. It never sees the URL, so it cannot log a password."""
        return _Connections(
            connection_class=cast(Any, SimpleNamespace(connect=lambda _: self._connect(is_reserve))),
            min_size=0 if is_reserve else 1,  # one stays, for `others_here` to find
            max_size=1 if is_reserve else self._size - 1,
            max_idle=IDLE_SECONDS,
            max_lifetime=math.inf,
            reconnect_timeout=_RECONNECT_SECONDS,
            num_workers=1,
            name=_NAME,
            open=not is_reserve,
        )

    def _connect(self, is_reserve: bool) -> Connection:
        """Open a connection. A failure is kept for the borrowers, whom `psycopg_pool` only times out."""
        writer = Writer(self.database)
        try:
            writer.connect()
        except Exception as error:
            refusal = error if isinstance(error, TesseraError) else translate_error(error)
            if self._open and self._refusal is None:
                log.warning(
                    "could not open another connection, so continuing with %d: %s", self._open, refusal
                )
            self._refusal = refusal
            raise
        connection = cast(Pipeline, writer.pipeline).connection
        with self._changed:
            kept = {known: its_writer for known, its_writer in self._writers.items() if not known.closed}
            self._writers = kept | {connection: writer}
            self._reserved = connection if is_reserve else self._reserved
            self._refusal = None
        return connection


def _has(loans: list[Loan], use: Use) -> bool:
    return any(loan.use is use for loan in loans)


def _is_of_another_pool(record: logging.LogRecord) -> bool:
    """Reject the library's records about these pools, because the engine reports each failure itself."""
    return not any(part is _NAME or isinstance(part, Connection) for part in record.args or ())


logging.getLogger("psycopg.pool").addFilter(_is_of_another_pool)
