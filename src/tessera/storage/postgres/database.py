"""One process's handle on a PostgreSQL store, with the state that all of its connections share.

That includes a cache of the running (*leased*) tasks, and the *inbox*: a table into which applications insert
tasks from their own transactions. *Delivering* its rows turns them into real tasks.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from functools import cache
from typing import Any, Final

import psycopg
from msgspec.structs import astuple

from tessera.core.errors import Unavailable
from tessera.core.limits import CACHED_ROWS_MAX
from tessera.core.runtime import Runtime
from tessera.storage import catalogue, dialects, hints
from tessera.storage.jobs import Job
from tessera.storage.metrics import EngineMetrics
from tessera.storage.port import CommitSummary, Verb
from tessera.storage.postgres.connection import ENGINE, Connection, connect
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.durability import Disk
from tessera.storage.postgres.pipeline import Pipeline
from tessera.storage.postgres.prepared import Prepared
from tessera.storage.postgres.rows import Session
from tessera.storage.remote_engine import Clock

LEASED_TASK_QUERY: Final = "task_named"  # the statement whose results are cached
LEASING_WRITES: Final = ("insert_lease", "extend_lease")  # the writes whose rows are the tasks' new versions
DELIVERY_WAIT_SECONDS_MAX: Final = 5
_GONE_SECONDS = 2  # time allowed for the server to close an exited process's connections
_POLL_SECONDS = 0.05
IN_USE = (
    "the database is in use, but this command needs exclusive access: first stop every node "
    "(Tessera service or worker) that is connected to it"
)


@cache
def _statements() -> Mapping[str, catalogue.Statement]:
    """Return the store's PostgreSQL statements, loaded once per process."""
    return catalogue.load(dialect=dialects.POSTGRES)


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
        self.leased = LeasedTasks(self.prepared[LEASED_TASK_QUERY])
        self.forgets: dict[str, list[str]] = {}  # statement -> the cached statements that it invalidates
        for name, statement in statements.items():
            for writer in statement.remembered_until:
                self.forgets.setdefault(writer, []).append(name)
        self.closing = threading.Event()
        self.disk = Disk(dsn, self.closing)
        self.meter = EngineMetrics()
        self.meter_lock = threading.Lock()  # held while a thread updates `meter`
        self.watch: Callable[[CommitSummary], None] | None = None
        connection, session = connect(dsn)
        self._spare = [(connection, session)]  # until the first call of `connect` takes it
        self.node = session.name  # identifies this process's own notifications
        self.channel = session.channel
        self.is_pooled = connection.is_pooled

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
        self.clock.instant(opening.now, seen=0)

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


class LeasedTasks:
    """Committed task rows by id, shared by all connections. Any of them may be out of date."""

    def __init__(self, query: Prepared) -> None:
        self._query = query
        self._rows: dict[object, tuple[object, ...]] = {}

    def get(self, task_id: object) -> Any:
        """Return a task's row, or None."""
        columns = self._rows.get(task_id)
        return columns and self._query.make(columns)

    def update(self, committed: Mapping[str, Any]) -> None:
        """Remember the rows that have a lease, and forget the other tasks."""
        if len(self._rows) >= CACHED_ROWS_MAX:
            self._rows.clear()
        for task_id, row in committed.items():
            if row is None or row.expires_at is None:
                self._rows.pop(task_id, None)
            else:
                self._rows[task_id] = astuple(row)[: self._query.columns]  # without a claimed task's input


class Undelivered(Exception):
    """An operation must return its connection, wait for a delivery and start again."""

    def __init__(self, ended: threading.Event) -> None:
        super().__init__("the inbox has undelivered tasks")
        self._ended = ended

    def wait(self) -> None:
        """Wait for the delivery. One that is slow or fails must not stop other work."""
        self._ended.wait(DELIVERY_WAIT_SECONDS_MAX)


class Inbox:
    """Delivers the tasks that applications have committed, whenever a transaction sees any.

    It runs `deliver` in separate transactions, once an engine has set `add_job`.

    Why: docs/decisions/postgres.md#applications-enqueue-through-an-inbox
    """

    def __init__(self, deliver: Verb) -> None:
        self.add_job: Callable[[Job], None] | None = None
        self._deliver = deliver
        self._running: set[threading.Event] = set()

    def deliver(self, last: int | None, *, must_wait: bool) -> None:
        """Start to deliver any rows up to the number `last`. With `must_wait`, then raise `Undelivered`."""
        if last is None or self.add_job is None or (self._running and not must_wait):
            return
        ended = threading.Event()

        def end(outcome: object) -> None:
            self._running.remove(ended)
            ended.set()

        self._running.add(ended)
        try:
            self.add_job(Job(self._deliver, (last,), end))
        except Unavailable as closed:
            end(closed)
        if must_wait:
            raise Undelivered(ended)


def require_exclusive_use(url: str, runtime: Runtime) -> None:
    """Raise `Unavailable` if another process is using the store."""
    with connect(Dsn(url))[0] as connection:
        require_eventually(lambda: not connection.run("others_here", but=None), runtime, IN_USE)


def require_eventually(condition: Callable[[], bool], runtime: Runtime, message: str) -> None:
    """Raise `Unavailable` unless `condition` holds once the sessions of exited processes have ended."""
    for _ in range(round(_GONE_SECONDS / _POLL_SECONDS)):
        if condition():
            return
        runtime.sleep(_POLL_SECONDS)
    raise Unavailable(message, definite=True)
