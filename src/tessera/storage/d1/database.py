"""One process's handle on a store in Cloudflare D1: requests with retries, and locks on the whole store.

A *batch* is a list of SQL statements that D1 runs as one transaction. It is sent through a Cloudflare Worker,
a small HTTP proxy. A *hold* is a lock on the whole store, which is taken to copy or verify it.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, Final

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import CACHED_ROWS_MAX, DATABASE_WAIT_SECONDS_MAX, SECOND_US
from tessera.core.runtime import Runtime
from tessera.storage import hints
from tessera.storage.d1.statements import BoundStatement, Prepared, bind_named, prepared
from tessera.storage.d1.worker import Address, Answer, NoResponse, Unreachable, Worker
from tessera.storage.hints import Read
from tessera.storage.metrics import EngineMetrics
from tessera.storage.port import CommitSummary
from tessera.storage.remote_engine import Clock

CONFLICT_PAUSE_SECONDS_MAX: Final = 0.5
OUTAGE_PAUSE_SECONDS_MAX: Final = 2.0
_FIRST_PAUSE_SECONDS: Final = 0.02
HELD_SECONDS: Final = 60  # a lock expires this long after its last renewal
_RENEW_SECONDS: Final = 15


@dataclass
class Spent:
    """Counts this process's round trips to D1, and the rows that Cloudflare bills for."""

    round_trips: int = 0
    rows_read: int = 0
    rows_written: int = 0


class Database:
    """One process's handle on a D1 store. Thread-safe."""

    def __init__(self, url: str, runtime: Runtime) -> None:
        address = Address.of(url)
        self.shown = address.shown
        self.worker = Worker(address)
        self.runtime = runtime
        self.clock = Clock(runtime)
        self.prepared = prepared()
        self.hints = hints.load("D1")
        # `migrate.read_schema_state` sets this. A commit marker is a row that proves that a batch committed.
        self.node = ""  # a random prefix for this process's commit markers
        self.closing = threading.Event()
        self.meter = EngineMetrics()
        self.watch: Callable[[CommitSummary], None] | None = None
        self.spent = Spent()
        # The last results of statements that rarely change. They guide prefetching only, and never reach an
        # operation.
        self._remembered: dict[tuple[str, tuple[object, ...]], Any] = {}
        self._names: dict[int, str] = {}  # queue number -> name

    def ask(self, batch: Sequence[BoundStatement]) -> Answer:
        """Run a batch that is safe to repeat, with retries. Raises `Unavailable` after the deadline."""
        backoff = self.backoff()
        while True:
            try:
                return self.run(batch)
            except (Unreachable, NoResponse) as error:
                self.wait_or_raise(backoff, error)

    def rows(self, sql: str) -> list[list[Any]]:
        """Run one query that has no parameters, with retries, and return its rows."""
        return self.ask([BoundStatement(sql)]).rows[0]

    def backoff(self) -> Backoff:
        """Return a new `Backoff`, whose retry deadline is counted from now."""
        return Backoff(self.runtime, self.closing)

    def wait_or_raise(self, backoff: Backoff, error: Unreachable | NoResponse) -> None:
        """Pause before retrying a batch that had no effect. Raises `Unavailable` after the deadline."""
        if backoff.wait():
            return
        if isinstance(error, Unreachable):
            raise error
        raise Unreachable(
            f"the store's D1 database is not responding ({error})", definite=True, inside=self.shown
        ) from error

    def run(self, batch: Sequence[BoundStatement]) -> Answer:
        """Run a batch of statements as one transaction, without retries.

        Raises `Rejected` if D1 rejected the batch, `Unavailable` if it definitely did not run, and
        `NoResponse` if the outcome is unknown.
        """
        since = self.runtime.elapsed_us()
        self.spent.round_trips += 1
        answer = self.worker.run(batch)
        self.spent.rows_read += answer.read
        self.spent.rows_written += answer.written
        if answer.written:
            self.meter.synced(self.runtime.elapsed_us() - since)
        return answer

    def remember(self, statement: Prepared, values: tuple[object, ...], rows: list[Any]) -> None:
        """Cache a query's result if it rarely changes, and cache any queue names that it contains."""
        if statement.row is self.prepared["queue_numbered"].row:
            self._names |= {row.queue: row.name for row in rows}
        if statement.is_cacheable and rows:
            if len(self._remembered) >= CACHED_ROWS_MAX:
                self._remembered.clear()
            self._remembered[statement.name, values] = rows[0]

    def read(self, name: str, /, **params: object) -> Read:
        """Describe the query `name` with these `params` as a `Read`, without running it."""
        return Read(name, self.prepared[name].bind(params))

    def recall(self, name: str, /, **params: object) -> Any:
        """Return the row cached for the named statement and these parameters, or None."""
        return self._remembered.get(self.read(name, **params))

    def name_of(self, queue: int) -> str:
        """Return a queue's name. Names never change, so they are cached."""
        if queue not in self._names:
            statement = self.prepared["queue_numbered"]
            answer = self.ask([BoundStatement(statement.text, (queue,))])
            self.remember(statement, (queue,), statement.decode(answer.rows[0]))
        return self._names[queue]

    def close(self) -> None:
        """Stop all retries and close the HTTP connections."""
        self.closing.set()
        self.worker.close()


class Backoff:
    """The retry state of one database call.

    Retries end `DATABASE_WAIT_SECONDS_MAX` after this object is created.
    """

    def __init__(self, runtime: Runtime, closing: threading.Event) -> None:
        self._runtime = runtime
        self._closing = closing
        self._until_us = runtime.elapsed_us() + DATABASE_WAIT_SECONDS_MAX * SECOND_US
        self._retries = 0
        self._pause_seconds = _FIRST_PAUSE_SECONDS

    def wait(self, seconds_max: float = OUTAGE_PAUSE_SECONDS_MAX, *, retries_min: int = 0) -> bool:
        """Pause before a retry. Return False if the deadline has passed or the store is closing.

        The first `retries_min` retries ignore the deadline, because a single attempt at a large operation can
        take longer than the deadline allows.
        """
        if self._retries >= retries_min and self._runtime.elapsed_us() >= self._until_us:
            return False
        longest = min(self._pause_seconds, seconds_max)
        self._retries = self._retries + 1
        self._pause_seconds = 2 * longest
        return not self._closing.wait(self._runtime.uniform(0, longest))


class Hold(IntEnum):
    """The kind of lock on a whole store. `WRITING` blocks other writers, and `COPYING` does not."""

    WRITING = 1  # blocks other processes' writes
    COPYING = 2  # other processes may write, and triggers record their changes


@contextmanager
def lock_store(database: Database, hold: Hold = Hold.WRITING) -> Iterator[None]:
    """Hold a store lock for the duration of a `with` block, renewing the lock in the background.

    Raises `Unavailable` on entry if another process has the lock, and on exit if the lock has expired.
    """
    if not _acquire_lock(database, "hold", hold):
        raise Unavailable("another process is copying or verifying this store: wait for it", definite=True)
    done = threading.Event()
    renewing = threading.Thread(
        target=_renew_lock, args=(database, hold, done), name="tessera-hold", daemon=True
    )
    renewing.start()
    try:
        yield
        if not _acquire_lock(database, "keep_hold", hold):
            raise Unavailable(
                "could not finish copying or verifying the store: D1 was unreachable for so long that "
                "this process lost its lock; try again",
                definite=True,
            )
    finally:
        done.set()
        renewing.join()
        database.ask([bind_named("let_go", hold=hold, holder=database.node)])


def _acquire_lock(database: Database, name: str, hold: Hold) -> bool:
    statement = bind_named(name, hold=hold, holder=database.node, seconds=HELD_SECONDS)
    return bool(database.ask([statement]).rows[0])


def _renew_lock(database: Database, hold: Hold, done: threading.Event) -> None:
    while not done.wait(_RENEW_SECONDS):
        with suppress(TesseraError):  # the next renewal is still in time
            _acquire_lock(database, "keep_hold", hold)
