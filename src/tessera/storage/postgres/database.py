"""The state shared by all connections of one PostgreSQL engine."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from functools import cache

import psycopg

from tessera.core.runtime import Runtime
from tessera.storage import catalogue, dialects, hints
from tessera.storage.metrics import EngineMetrics
from tessera.storage.port import CommitSummary
from tessera.storage.postgres import leased_tasks
from tessera.storage.postgres.connection import ENGINE, Connection, Prepared, connect
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.durability import Disk
from tessera.storage.postgres.inbox import Inbox
from tessera.storage.postgres.pipeline import Pipeline
from tessera.storage.postgres.rows import Session
from tessera.storage.remote_clock import Clock


@cache
def _statements() -> Mapping[str, catalogue.Statement]:
    """Return the store's PostgreSQL statements, loaded once per process."""
    return catalogue.load(dialect=dialects.POSTGRES)


class SharedMetrics:
    """A thread-safe wrapper for `EngineMetrics`."""

    def __init__(self, meter: EngineMetrics) -> None:
        self._meter = meter
        self._lock = threading.Lock()

    def committed(self, verbs: int) -> None:
        """Record the number of operations that shared a commit."""
        with self._lock:
            self._meter.batches.add(verbs)

    def synced(self, took_us: int) -> None:
        """Record the duration of a wait for the disk."""
        with self._lock:
            self._meter.synced(took_us)


class Database:
    """One process's handle on a PostgreSQL store."""

    # Set by the pool. Lends a connection in place of a lost one, waiting at most the given seconds.
    borrow: Callable[[float], AbstractContextManager[Pipeline]]

    def __init__(self, dsn: Dsn, runtime: Runtime) -> None:
        self.dsn = dsn
        self.runtime = runtime
        self.clock = Clock(runtime)
        self.hints = hints.load("POSTGRES")
        self.inbox = Inbox(self.hints.engine_operations["deliver"])
        statements = _statements()
        self.prepared = {name: Prepared(parsed) for name, parsed in {**statements, **ENGINE}.items()}
        self.leased = leased_tasks.LeasedTasks(self.prepared[leased_tasks.LEASED_TASK_QUERY])
        self.forgets: dict[str, list[str]] = {}  # statement -> the cached statements that it invalidates
        for name, statement in statements.items():
            for writer in statement.remembered_until:
                self.forgets.setdefault(writer, []).append(name)
        self.closing = threading.Event()
        self.disk = Disk(dsn, self.closing)
        self.meter = EngineMetrics()
        self.counted = SharedMetrics(self.meter)
        self.watch: Callable[[CommitSummary], None] | None = None
        self._spare: list[tuple[Connection, Session]] = [connect(dsn)]
        self.node = self._spare[0][1].name  # identifies this process's own notifications
        self.channel = self._spare[0][1].channel
        self.is_pooled = self._spare[0][0].is_pooled

    @contextmanager
    def plain(self) -> Iterator[Connection]:
        """Context manager that provides a connection for ad hoc SQL, with `%s` placeholders.

        Use it only during startup: it borrows the first connection that this object opened.
        """
        connection = self._spare[0][0]
        connection.cursor_factory = psycopg.Cursor
        yield connection
        connection.cursor_factory = psycopg.RawCursor

    def read_clock(self) -> None:
        """Synchronize this process's clock with the database server's current time."""
        scripted: dict[str, object] = {"scripted": self.clock.scripted()}
        opening = self.prepared["opening"].one(self._spare[0][0].execute, scripted)
        self.clock.instant(opening.now, 0)

    def connect(self) -> tuple[Connection, Session]:
        """Return a new connection."""
        try:
            return self._spare.pop()  # the first caller gets the initial connection
        except IndexError:
            return connect(self.dsn)

    def close(self) -> None:
        """Close the connection that was opened at startup, unless a writer has taken it over."""
        while self._spare:
            self._spare.pop()[0].close()
