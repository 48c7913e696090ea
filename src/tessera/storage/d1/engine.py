"""Storage engines for Cloudflare's D1 database.

`D1Engine` serves threads (the library and CLI). `D1LoopEngine` serves an event loop (the service).

A *job* is an operation that waits to run. Jobs go to one of three queues, each with its own writer thread:
"claiming" for claims, "holding" for the writes of workers that hold a task, and "other".
"""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import D1_CHANGE_POLL_SECONDS
from tessera.core.runtime import Runtime
from tessera.storage.d1.database import Database
from tessera.storage.d1.migrate import migrate
from tessera.storage.d1.statements import bind_values
from tessera.storage.d1.transaction import run_query
from tessera.storage.d1.worker import Unreachable
from tessera.storage.d1.writer import Writer
from tessera.storage.jobs import Job, answer, name_of
from tessera.storage.port import CommitSummary, StoreStarting, Verb
from tessera.storage.remote_engine import Deliver, RemoteEngine, RemoteLoopEngine

D1_BATCH_MAX: Final = 64  # operations per D1 batch


class JobQueue:
    """A job queue, and the thread that runs its jobs in batches."""

    def __init__(self, database: Database, name: str, deliver: Deliver) -> None:
        self._database = database
        self._name = name
        self._deliver = deliver
        self._waiting: deque[Job] = deque()
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None
        self._closed = False

    def add(self, job: Job) -> None:
        """Queue a job, and start the thread if needed."""
        with self._changed:
            if self._closed:
                raise Unavailable("the store is closed", definite=True)
            self._waiting.append(job)
            if self._thread is None:
                self._thread = threading.Thread(target=self._work, name=f"tessera-{self._name}", daemon=True)
                self._thread.start()
            self._changed.notify()

    def close(self) -> None:
        """Finish the queued jobs, then stop the thread."""
        with self._changed:
            self._closed = True
            self._changed.notify()
        if self._thread is not None:
            self._thread.join()

    def _work(self) -> None:
        writer = Writer(self._database, self._name)
        while jobs := self._next():
            writer.run(list(jobs))
            self._deliver(jobs)

    def _next(self) -> list[Job]:
        with self._changed:
            self._changed.wait_for(lambda: self._waiting or self._closed)
            return [self._waiting.popleft() for _ in range(min(len(self._waiting), D1_BATCH_MAX))]


class _Backend:
    """The writer threads and the polling thread of one engine."""

    def __init__(self, database: Database, deliver: Deliver) -> None:
        self._database = database
        self._queues = {name: JobQueue(database, name, deliver) for name in ("claiming", "holding", "other")}
        self._poller: threading.Thread | None = None

    def add(self, job: Job) -> None:
        self._queues[self._database.hints.pools.get(name_of(job.verb), "other")].add(job)

    def reader(self, query: Verb, *args: Any) -> Callable[[], Any]:
        return partial(run_query, self._database, query, *args)

    def listen(self, callback: Callable[[CommitSummary], None]) -> None:
        self._database.watch = callback
        self._poller = threading.Thread(
            target=_poll_commits, args=(self._database, callback), name="tessera-news", daemon=True
        )
        self._poller.start()

    def drain(self) -> None:
        for queue in self._queues.values():
            queue.close()

    def close(self) -> None:
        self._database.closing.set()
        if self._poller is not None:
            self._poller.join()
        self._database.close()


class D1Engine(RemoteEngine):
    """The storage engine for Cloudflare's D1 database, for callers in threads."""

    def __init__(self, url: str, runtime: Runtime) -> None:
        super().__init__(partial(self._open, url, runtime))

    def _open(self, url: str, runtime: Runtime) -> _Backend:
        self._database = opened(url, runtime)
        return _Backend(self._database, answer)

    @property
    def database(self) -> Database:
        """The engine's database handle."""
        self._reopen_after_fork()
        return self._database


class D1LoopEngine(RemoteLoopEngine):
    """The storage engine for Cloudflare's D1 database, for callers on an asyncio event loop.

    The constructor raises `StoreStarting` if the database is not reachable yet.
    """

    def __init__(self, url: str, runtime: Runtime, loop: asyncio.AbstractEventLoop) -> None:
        try:
            self._database = opened(url, runtime)
        except Unreachable as error:
            raise StoreStarting(error.detail, definite=True, inside=error.inside) from error
        super().__init__(partial(_Backend, self._database), self._database.meter, loop)

    def commit_mark(self) -> object:
        """Return a constant, because this engine does not have to be polled for new commits.

        Other engines return a value that changes when another process commits. This engine calls its `watch`
        callback instead.
        """
        return 0


def opened(url: str, runtime: Runtime) -> Database:
    """Connect to a store's database and upgrade its schema."""
    database = Database(url, runtime)
    try:
        migrate(database)
    except BaseException:
        database.close()
        raise
    return database


def _poll_commits(database: Database, callback: Callable[[CommitSummary], None]) -> None:
    """Poll for commits by other processes, because D1 has no notifications."""
    statement = database.prepared["commits_of_others"]
    previous_markers: object = None
    while not database.closing.wait(D1_CHANGE_POLL_SECONDS):
        try:
            markers = database.ask([bind_values(statement.text, (f"{database.node}.",))]).rows[0]
        except TesseraError:
            continue
        if (
            markers != previous_markers
        ):  # also on the first poll, which cannot tell what changed since the engine opened
            callback(CommitSummary(foreign=True))
        previous_markers = markers
