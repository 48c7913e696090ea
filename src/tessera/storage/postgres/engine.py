"""The PostgreSQL engines: one for threads (library, CLI) and one for an event loop (service).

Both use a `_Backend`, which owns the connections and threads. A *job* is an operation that waits to run, and
the last of its `args` is its request. The *inbox* is a table into which applications insert tasks from their
own transactions. Queries and most writes first wait until its rows have become tasks (are *delivered*).
"""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor
from contextlib import suppress
from functools import partial
from typing import Any, Final
from weakref import WeakValueDictionary

import psycopg

from tessera.core.errors import TesseraError
from tessera.core.limits import LARGE_BATCH_MIN, POOL_CONNECTIONS
from tessera.core.runtime import Runtime
from tessera.storage.jobs import Job, answer, name_of
from tessera.storage.port import CommitSummary, IdleWorker, LoopWrites, StoreStarting, Verb
from tessera.storage.postgres.connection import Connection, Unreachable, may_be_starting, translate_error
from tessera.storage.postgres.database import Database, Undelivered, require_eventually
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.listener import Listener
from tessera.storage.postgres.migrate import is_partial_copy, set_up, version_of
from tessera.storage.postgres.notifications import encoded_idle
from tessera.storage.postgres.pool import STALL_SECONDS, Pool, Use
from tessera.storage.postgres.readers import PostgresSnapshot, Readers
from tessera.storage.postgres.rows import InboxAddress
from tessera.storage.postgres.write_queue import WriteQueue
from tessera.storage.remote_engine import Deliver, RemoteEngine, RemoteLoopEngine, RemoteLoopWrites
from tessera.storage.sqlite.migrate import newest_version

SERVICE_POOL_CONNECTIONS: Final = 10  # the default `pool_size` of a service
# Each type of write has its own queue, so that it shares no transaction with another type.
_QUEUES = {
    "heartbeats": Use.HEARTBEAT,
    "submitting": Use.RESULT,
    "holding": Use.RESULT,
    "admitting": Use.RESULT,
    "claiming": Use.WRITE,
    "other": Use.WRITE,
}
_TOO_OLD: Final = (
    "the store must be upgraded before this version can use it, but other processes may be using it: "
    "use their version, or follow the upgrade guide and run `tessera upgrade-store`"
)


class PostgresEngine(RemoteEngine):
    """The PostgreSQL storage engine for synchronous callers, such as the library and the CLI."""

    _backend: _Backend
    _is_guarded = False

    def __init__(self, url: str, runtime: Runtime) -> None:
        self._url = url
        self._runtime = runtime
        super().__init__(self._open, notifies=True)

    def _open(self) -> _Backend:
        self._database = _opened(self._url, self._runtime, is_guarded=self._is_guarded)
        return _Backend(self._database, POOL_CONNECTIONS, answer)

    def on_loop(self, loop: asyncio.AbstractEventLoop, threads: Executor) -> LoopWrites:
        """Return an adapter for running this engine's operations from the event loop `loop`."""
        self._reopen_after_fork()
        return PostgresLoopWrites(self, loop, threads, self._backend)

    def _start(self, job: Job) -> None:
        """Run a lone enqueue or step in the calling thread, which saves waking another and being woken."""
        self._check_open()
        if self._database.hints.is_optimistic(job) and self._backend.queue_of(job).run_here(job):
            answer([job])
        else:
            self.add(job)

    def add(self, job: Job) -> None:
        """Queue an operation to run, marking it as large if it is a bulk request with many items.

        Small operations wait and are run in batches. A large operation may instead start while another is
        running, so that this process and the database work in parallel.
        """
        size = self._database.hints.sizes.get(name_of(job.verb))
        if size is not None:
            job.is_large = size(job.args[-1]) >= LARGE_BATCH_MIN
        super().add(job)

    @property
    def url(self) -> str:
        """The store's URL."""
        return self._url

    def inbox_address(self) -> InboxAddress:
        """Read where the store is, for an application's connection."""
        return self.read(lambda tx, _: tx.one("inbox_address", channel=self._database.channel))


class PostgresLoopEngine(RemoteLoopEngine):
    """The PostgreSQL storage engine for callers on an asyncio event loop.

    The constructor raises `StoreStarting` if the server may still be starting.
    """

    def __init__(self, url: str, runtime: Runtime, loop: asyncio.AbstractEventLoop) -> None:
        try:
            self._database = _opened(url, runtime)
        except Unreachable as error:
            if may_be_starting(Dsn(url)):
                raise StoreStarting(error.detail, definite=True, inside=error.inside) from error
            raise
        super().__init__(
            partial(_Backend, self._database, SERVICE_POOL_CONNECTIONS), self._database.meter, loop
        )


class GuardedEngine(PostgresEngine):
    """Refuses an older store unless nothing else is connected to its database.

    This is for commands that may only read. After an upgrade, older versions cannot open the store, so a
    query from a newer installation must not prevent a fleet's processes from restarting.
    """

    _is_guarded = True


class PostgresLoopWrites(RemoteLoopWrites):
    """Connects a worker's event loop to the notices that PostgreSQL carries between processes."""

    def __init__(
        self, engine: RemoteEngine, loop: asyncio.AbstractEventLoop, threads: Executor, backend: _Backend
    ) -> None:
        super().__init__(engine, loop)
        self._threads = threads
        self._backend = backend
        self._calls: WeakValueDictionary[str, asyncio.Event] = WeakValueDictionary()
        self._subscriber: Callable[[CommitSummary], None] | None = None
        self._unsent: deque[IdleWorker] = deque()
        self._sending = threading.Lock()

    def on_call(self, permit: str, called: asyncio.Event) -> bool:
        self._calls[permit] = called
        self._engine.watch(self._on_commit)
        return self._backend.is_listening

    def subscribe(self, callback: Callable[[CommitSummary], None]) -> None:
        self._subscriber = callback

    def publish(self, idle: IdleWorker) -> asyncio.Future[None] | None:
        if not self._backend.is_listening:
            return None
        self._unsent.append(idle)
        return self._loop.run_in_executor(self._threads, self._publish_oldest)

    def _publish_oldest(self) -> None:
        with self._sending:  # keeps the order, or a worker that stopped waiting would still count as idle
            self._backend.publish(self._unsent.popleft())

    def _on_commit(self, summary: CommitSummary) -> None:
        if summary.called and (called := self._calls.get(summary.called)):
            self._call_on_loop(called.set)
        if self._subscriber and (summary.foreign or summary.ready or summary.idle):
            self._call_on_loop(self._subscriber, summary)
        super()._on_commit(summary)


class _Backend:
    """The connection pool of one engine, and the write queues, readers and listener that share it."""

    def __init__(self, database: Database, default_size: int, deliver: Deliver) -> None:
        self._database = database
        self._pool = Pool(database, default_size)
        self._queues = {name: WriteQueue(self._pool, use, deliver) for name, use in _QUEUES.items()}
        self._deliveries = WriteQueue(self._pool, Use.WRITE, answer)
        database.inbox.add_job = self._deliveries.add
        self._readers = Readers(self._pool)
        self._listener: Listener | None = None

    def add(self, job: Job) -> None:
        queue = self.queue_of(job)
        # The writes of a worker that holds a task never wait for the inbox.
        job.awaits_inbox = queue in (self._queues["claiming"], self._queues["other"])
        queue.add(job)

    def queue_of(self, job: Job) -> WriteQueue:
        if job.urgent:
            return self._queues["heartbeats"]
        return self._queues[self._database.hints.pools.get(name_of(job.verb), "other")]

    def reader(self, query: Verb, *args: Any) -> Callable[[], Any]:
        return partial(self._read, self._readers.until(), query, *args)

    def _read(self, until: int, query: Verb, *args: Any) -> Any:
        """Run a query, after the delivery of any tasks that applications have committed."""

        def if_delivered(tx: PostgresSnapshot, runtime: Runtime) -> Any:
            self._database.inbox.deliver(tx.inbox, must_wait=True)
            return query(tx, runtime, *args)

        if not getattr(query, "provisional", False):
            try:
                return self._readers.read_until(until, if_delivered)
            except Undelivered as undelivered:
                undelivered.wait()
        return self._readers.read_until(until, query, *args)

    def listen(self, callback: Callable[[CommitSummary], None]) -> None:
        self._database.watch = callback
        self._listener = Listener(self._pool, callback)

    @property
    def is_listening(self) -> bool:
        """False behind a connection pooler, and while no connection is available for listening."""
        return self._listener is not None and self._listener.is_subscribed

    def publish(self, idle: IdleWorker) -> None:
        """Send a notice, or drop it if the database is busy or unavailable."""
        with suppress(TesseraError, psycopg.Error), self._pool.borrow(Use.WRITE, STALL_SECONDS) as loan:
            loan.pipeline.run(self._database.prepared["notify"], (encoded_idle(idle),))

    def drain(self) -> None:
        self._database.closing.set()  # stop retrying if the database is unreachable
        for queue in (*self._queues.values(), self._deliveries):
            queue.close()
        if self._listener is not None:
            self._listener.close()

    def close(self) -> None:
        self._pool.close()


def _opened(url: str, runtime: Runtime, *, is_guarded: bool = False) -> Database:
    """Connect, and create or upgrade the store. See `GuardedEngine` for `is_guarded`."""
    database = Database(Dsn(url), runtime)
    try:
        with database.plain() as connection:
            if is_guarded:
                _refuse_upgrade_in_use(connection, runtime)
            set_up(connection, database.dsn, runtime)
        database.read_clock()
    except BaseException as error:
        database.close()
        if isinstance(error, psycopg.Error):
            raise translate_error(error) from error
        raise
    return database


def _refuse_upgrade_in_use(connection: Connection, runtime: Runtime) -> None:
    """Raise `Unavailable` if the store needs an upgrade while other processes may be using it."""
    version = version_of(connection) if connection.session.has_store else None
    if version is not None and version < newest_version() and not is_partial_copy(connection):
        # A pooler hides the processes behind it.
        require_eventually(
            lambda: not (connection.is_pooled or connection.run("other_sessions")), runtime, _TOO_OLD
        )
