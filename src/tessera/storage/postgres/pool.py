"""The connections of one engine, which writes, reads and the listener borrow.

One open connection is the *reserve*. The listener uses it until long reads or lock waits stall all the
others. It then serves the most urgent transactions, none of which may block it for long.

A background thread opens and closes connections, so a borrower takes whichever is available first, and
notices a full server only as a longer wait.

Why: docs/decisions/postgres.md#a-process-has-one-pool
"""

from __future__ import annotations

import math
import threading
from bisect import insort
from collections.abc import Iterator
from contextlib import contextmanager
from copy import copy
from enum import Enum, auto
from operator import attrgetter

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import LOOK_SECONDS_MAX, POOL_CONNECTIONS, SECOND_US
from tessera.core.loggers import get_logger
from tessera.storage.postgres.connection import READ_SETTINGS, translate_error
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.statements import Pipeline
from tessera.storage.postgres.writer import Writer

log = get_logger("tessera.storage")

STALL_SECONDS = 0.25  # the reserve is lent once no other connection has been available for this long
RESERVE_SECONDS_MAX = 1  # how long a lock wait or a read on the reserve may delay a heartbeat
IDLE_SECONDS = 5  # connections close after a whole period of this length in which they were not needed
_PAUSE_SECONDS = 1  # between checks for idle connections, and between attempts to connect to a full server
_BRIEF_LOCK_WAITS = {"lock_timeout": f"{RESERVE_SECONDS_MAX}s"}


class Use(Enum):
    """What a connection is borrowed for."""

    HEARTBEAT = auto()
    RESULT = auto()  # any other write by a lease's holder
    WRITE = auto()
    READ = auto()
    LISTEN = auto()


# How many earlier requests one may overtake. The bound keeps a stream of results from starving the rest.
_HEAD_START = {Use.HEARTBEAT: math.inf, Use.RESULT: 8}


class Busy(Unavailable):
    """No connection became available in time."""


class Loan:
    """A request for a connection. `writer` and its `pipeline` are set once it is granted."""

    writer: Writer
    pipeline: Pipeline

    def __init__(self, use: Use) -> None:
        self.use = use
        self.rank = 0.0
        self.waited_seconds = 0.0
        self.is_reserve = False
        self.error: TesseraError | None = None


class Pool:
    """Lends connections, most urgent use first. Safe to use from any thread."""

    def __init__(self, database: Database, default_size: int = POOL_CONNECTIONS) -> None:
        """Take over the connection that `database` opened at startup."""
        self.database = database
        self._size = database.dsn.pool_size or default_size
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)  # wakes borrowers
        self._needed = threading.Condition(self._lock)  # wakes the thread that opens connections
        self._thread: threading.Thread | None = None
        self._idle = [self._connect()]  # the last was used most recently, and has the warmest caches
        self._loans: list[Loan] = []
        self._waiting: list[Loan] = []
        self._requests = self._grants = 0
        self._peak = 0  # the most concurrent loans in this period, without the reserve
        self._is_stalled = self._is_closed = False
        self._refusal: TesseraError | None = None  # why the last attempt to connect failed
        database.borrow = self._borrow_urgently

    @contextmanager
    def borrow(self, use: Use, seconds: float = math.inf) -> Iterator[Loan]:
        """Lend a connection for a `with` block, which must leave no transaction open.

        Raises `Busy` after waiting for `seconds`, and `Unavailable` if the database cannot be reached.
        """
        loan = Loan(use)
        try:
            with self._lock:
                self._acquire(loan, seconds)
            if use is Use.READ:
                loan.pipeline.connection.override(READ_SETTINGS, plan_prefix="r_")
            elif loan.is_reserve and use in (Use.RESULT, Use.WRITE):
                loan.pipeline.connection.override(_BRIEF_LOCK_WAITS)
            else:
                loan.pipeline.connection.override({})
            yield loan
        finally:
            self._release(loan)

    def wants_back(self, loan: Loan) -> bool:
        """Return True if the listener or a read must give up its connection."""
        with self._lock:
            if loan.use is Use.LISTEN:
                return self._is_stalled and bool(self._waiting)
            is_last = loan.is_reserve or (self._open == 1 and self._refusal is not None)
            urgent = (each for each in self._waiting if each.use in _HEAD_START)
            return is_last and any(each.waited_seconds >= RESERVE_SECONDS_MAX for each in urgent)

    @property
    def outage(self) -> TesseraError | None:
        """The last error from connecting, if no connection is open."""
        with self._lock:
            return None if self._open else copy(self._refusal)

    def close(self) -> None:
        """Wait for running reads, then disconnect. Any other borrowed connection closes on its return."""
        with self._lock:
            self._is_closed = True
            self._needed.notify()
            self._fail_waiting(_closed())
            self._changed.wait_for(lambda: not self._is_reading(), LOOK_SECONDS_MAX)
            thread = self._thread
        if thread is not None:
            thread.join()
        while self._idle:
            self._idle.pop().close()

    @property
    def _open(self) -> int:
        return len(self._idle) + len(self._loans)

    def _is_reading(self) -> bool:
        return any(loan.use is Use.READ for loan in self._loans)

    @contextmanager
    def _borrow_urgently(self, seconds: float) -> Iterator[Pipeline]:
        """Lend a connection to a borrower that has lost its own, whose place in the pool is freed first."""
        with self._lock:
            for lost in [loan for loan in self._loans if loan.writer.pipeline is None]:
                self._release(lost)
        with self.borrow(Use.HEARTBEAT, seconds) as loan:
            yield loan.pipeline

    def _acquire(self, loan: Loan, seconds: float) -> None:
        if self._is_closed:
            raise _closed()
        self._requests += 1
        loan.rank = self._requests - _HEAD_START.get(loan.use, 0)
        insort(self._waiting, loan, key=attrgetter("rank"))
        self._dispatch()
        while loan in self._waiting:
            if loan.waited_seconds >= seconds:
                raise self.outage or Busy(
                    f"all database connections are busy; try again, or {self._remedy()}",
                    definite=True,
                )
            grants = self._grants
            if not self._changed.wait_for(lambda: loan not in self._waiting, STALL_SECONDS):
                loan.waited_seconds += STALL_SECONDS
                self._is_stalled |= grants == self._grants and loan.use is not Use.LISTEN
                self._dispatch()
        if loan.error is not None:
            raise loan.error

    def _remedy(self) -> str:
        if self.database.is_pooled:
            return "check whether long transactions hold all of the connection pooler's server connections"
        return "raise pool_size in the store's URL"

    def _release(self, loan: Loan) -> None:
        with self._lock:
            if loan in self._waiting:
                self._waiting.remove(loan)
            if loan not in self._loans:
                return
            self._loans.remove(loan)
            if not loan.is_reserve:
                self._is_stalled = False
            connection = loan.pipeline.connection
            if self._is_closed:
                loan.writer.close()
                self._changed.notify_all()
            elif not connection.closed:
                self._idle.append(loan.writer)
            elif connection.is_silent:  # the others probably are too, and each would take seconds to show it
                while self._idle:
                    _pipeline_of(self._idle.pop()).connection.close()
            self._dispatch()

    def _dispatch(self) -> None:
        """Give idle connections to waiting borrowers, and ask for another connection if any are left."""
        if not self._waiting:
            return
        for loan in self._waiting.copy():
            if not self._idle:
                break
            ordinary = sum(not each.is_reserve for each in self._loans)
            # A lone connection is the reserve only if the server refuses a second.
            allowed = max(self._open - 1, 0 if self._refusal else 1)
            if loan.use is not Use.LISTEN and ordinary < allowed:
                self._grants += 1
                self._peak = max(self._peak, ordinary + 1)
                self._is_stalled = False
                self._grant(loan, self._idle.pop())
            elif ordinary == len(self._loans) and self._may_take_reserve(loan.use):
                loan.is_reserve = True
                self._grant(loan, self._idle.pop(0))
        if self._should_grow():
            self._needed.notify()
            if self._thread is None:
                self._start_thread()

    def _start_thread(self) -> None:
        thread = threading.Thread(target=self._maintain, name="tessera-pool", daemon=True)
        try:
            thread.start()
            self._thread = thread
        except RuntimeError as error:  # the interpreter is exiting, or has too many threads
            if not self._open:
                self._fail_waiting(Unavailable(f"cannot reconnect to the database: {error}", definite=True))

    def _may_take_reserve(self, use: Use) -> bool:
        if self._open == 1:
            return use is not Use.LISTEN
        if use is Use.LISTEN:
            return not (self._is_stalled and self._loans)
        if use is Use.READ:
            return self._is_stalled and not self._is_reading()
        return self._is_stalled and not self.database.disk.is_waiting  # without a standby, only reads work

    def _grant(self, loan: Loan, writer: Writer) -> None:
        loan.writer = writer
        loan.pipeline = _pipeline_of(writer)
        self._loans.append(loan)
        self._waiting.remove(loan)
        self._changed.notify_all()

    def _fail_waiting(self, error: TesseraError) -> None:
        for loan in self._waiting:
            loan.error = copy(error)
        self._waiting.clear()
        self._changed.notify_all()

    def _should_grow(self) -> bool:
        return bool(self._waiting) and self._open < self._size

    def _maintain(self) -> None:
        """Open and close connections, until only one is left and no borrower waits."""
        elapsed_us = self.database.runtime.elapsed_us
        period_start = elapsed_us()
        while True:
            with self._lock:
                self._needed.wait_for(lambda: self._should_grow() or self._is_closed, _PAUSE_SECONDS)
                should_grow = self._should_grow()
                if self._is_closed or (self._open <= 1 and not should_grow):
                    self._thread = None
                    return
            if should_grow:
                self._grow()
                period_start = elapsed_us()
            elif elapsed_us() - period_start >= IDLE_SECONDS * SECOND_US:
                period_start = elapsed_us()
                self._shrink()

    def _connect(self) -> Writer:
        writer = Writer(self.database)
        writer.connect()
        return writer

    def _grow(self) -> None:
        try:
            writer = self._connect()
        except Exception as error:
            self._record_refusal(error if isinstance(error, TesseraError) else translate_error(error))
            return
        with self._lock:
            self._refusal = None
            self._idle.insert(0, writer)
            self._dispatch()

    def _record_refusal(self, error: TesseraError) -> None:
        """Continue on the open connections for a while, or fail the waiting borrowers if there are none."""
        with self._lock:
            is_new = self._refusal is None
            self._refusal = error
            if not self._open:
                self._fail_waiting(error)
                return
            if is_new:
                log.warning("could not open another connection, so continuing with %d: %s", self._open, error)
            self._needed.wait_for(lambda: not self._open or self._is_closed, _PAUSE_SECONDS)

    def _shrink(self) -> None:
        """Close the connections that the last period did not need. One stays, for `others_here` to find."""
        with self._lock:
            reserves = sum(loan.is_reserve for loan in self._loans)
            count = max(0, self._open - 1 - max(self._peak, reserves))
            surplus = self._idle[:count]
            del self._idle[:count]
            self._peak = len(self._loans) - reserves
        for writer in surplus:
            writer.close()


def _pipeline_of(writer: Writer) -> Pipeline:
    assert writer.pipeline is not None
    return writer.pipeline


def _closed() -> Unavailable:
    return Unavailable("the store is closed", definite=True)
