"""What PostgreSQL and D1 share: an engine for threads, an engine for an event loop, and a clock.

Each engine passes its write operations, as `Job`s, to a `Backend` for its database. An operation's function
is called a *verb*. In `Unavailable`, `definite=True` tells the caller that nothing was changed.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Collection
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, Final, Protocol

from tessera.core.errors import Unavailable
from tessera.core.runtime import Runtime
from tessera.core.system.fork_detection import notice_fork
from tessera.storage.forks import TO_REOPEN, USED_BY_PARENT, keep_alive, register_fork_hooks
from tessera.storage.jobs import READ_THREADS, Job, answer, lane_of, resolve
from tessera.storage.metrics import EngineMetrics
from tessera.storage.port import Answer, CommitSummary, LoopWrites, Verb

Deliver = Callable[[list[Job]], None]  # passes the outcomes of finished jobs to their callers
CLOCK_STEP_US: Final = 500_000  # a database clock that is this far behind is assumed to have been set back


class Backend(Protocol):
    """The threads and connections that run operations on one remote database."""

    def add(self, job: Job) -> None:
        """Queue a write operation. Its result or error is delivered to the caller once it is durable."""

    def reader(self, query: Verb, *args: Any) -> Callable[[], Any]:
        """Return a function that runs a read-only operation.

        Any timeout is counted from this call, not from when the returned function is called.
        """

    def listen(self, callback: Callable[[CommitSummary], None]) -> None:
        """Call `callback`, from any thread, after commits by this or another process."""

    def drain(self) -> None:
        """Run the queued jobs and deliver their outcomes, then stop the writer threads."""

    def close(self) -> None:
        """Stop the remaining threads and close the database connections. Call `drain()` first."""


class _BaseEngine:
    """The base class of `RemoteEngine` and `RemoteLoopEngine`, which handles closing and forks."""

    def __init__(self, backend: Backend, read_pools: Collection[Executor] = ()) -> None:
        self._backend = backend
        self._read_pools = read_pools
        self._closing = threading.Lock()
        self._closed_reason: str | None = None
        register_fork_hooks(self)

    def close(self) -> None:
        """Finish the queued operations and disconnect. A second call does nothing."""
        notice_fork()
        with self._closing:
            if self._closed_reason is TO_REOPEN:
                self._closed_reason = "the store is closed"
            elif self._closed_reason is None:
                self._closed_reason = "the store is closed"
                self._backend.drain()
                for pool in self._read_pools:
                    pool.shutdown()
                self._backend.close()

    def before_fork(self) -> None:
        """Do nothing: the child never uses the inherited connections."""

    def after_fork_in_parent(self) -> None:
        """Do nothing: a fork does not affect the parent's connections."""

    def after_fork_in_child(self) -> None:
        """Disable the engine in the child, without closing the parent's connections."""
        self._leave_to_parent(USED_BY_PARENT)

    def after_unannounced_fork(self) -> None:
        """Disable the engine in the child, as after any other fork."""
        self._leave_to_parent(USED_BY_PARENT)

    def _leave_to_parent(self, reason: str) -> None:
        self._closing = threading.Lock()
        if self._closed_reason is None:
            self._closed_reason = reason
            keep_alive(self._backend, self._read_pools)


class RemoteEngine(_BaseEngine):
    """Runs operations on a store in PostgreSQL or D1. Safe to use from any thread."""

    def __init__(self, connect: Callable[[], Backend], *, notifies: bool = False) -> None:
        """Call `connect`. Set `notifies` if the database pushes commit notifications (PostgreSQL)."""
        super().__init__(connect())
        self._connect = connect
        self._notifies = notifies
        self._may_listen = notifies  # False once the backend is listening
        self._watchers: set[Callable[[CommitSummary], None]] = set()

    def submit(self, verb: Verb, *args: Any) -> Answer:
        """Start an operation and return a future for its result. This may block until it has finished."""
        future: Future[Any] = Future()
        self._start(Job(verb, args, partial(resolve, future)))
        return future

    def _start(self, job: Job) -> None:
        self.add(job)

    def add(self, job: Job) -> None:
        """Queue a write operation. Its result or error is delivered in one of the engine's threads."""
        self._check_open()
        self._backend.add(job)

    def on_loop(self, loop: asyncio.AbstractEventLoop, threads: Executor) -> LoopWrites:
        """Return an adapter for running this engine's operations from the event loop `loop`."""
        return RemoteLoopWrites(self, loop)

    def watch(self, callback: Callable[[CommitSummary], None]) -> None:
        """Call `callback`, from any thread, after each commit that the database reports.

        The first call opens a connection for notifications. All callbacks share it, and it stays open until
        the store is closed.
        """
        self._reopen_after_fork()
        self._watchers.add(callback)
        if self._may_listen and self._closed_reason is None:
            with self._closing:
                if self._may_listen and self._closed_reason is None:
                    self._may_listen = False
                    self._backend.listen(self._notify)

    def unwatch(self, callback: Callable[[CommitSummary], None]) -> None:
        """Remove a callback that was passed to `watch`."""
        self._watchers.discard(callback)

    def read(self, query: Verb, *args: Any) -> Any:
        """Run a read-only operation in the calling thread."""
        self._check_open()
        return self._backend.reader(query, *args)()

    def after_unannounced_fork(self) -> None:
        """Give up the parent's connections. The next operation opens new ones."""
        self._leave_to_parent(TO_REOPEN)
        self._may_listen = self._notifies
        self._watchers.clear()

    def _reopen_after_fork(self) -> None:
        notice_fork()
        if self._closed_reason is TO_REOPEN:
            with self._closing:
                if self._closed_reason is TO_REOPEN:
                    self._backend = self._connect()
                    self._closed_reason = None

    def _notify(self, summary: CommitSummary) -> None:
        for callback in self._watchers.copy():
            callback(summary)

    def _check_open(self) -> None:
        self._reopen_after_fork()
        if self._closed_reason is not None:
            raise Unavailable(self._closed_reason, definite=True, permanent=True)


class RemoteLoopWrites:
    """Submits write operations from an event loop to a PostgreSQL or D1 engine.

    Transactions run in the engine's threads, not on the loop.
    """

    def __init__(self, engine: RemoteEngine, loop: asyncio.AbstractEventLoop) -> None:
        self._engine = engine
        self._loop = loop
        self._wanted: Collection[str] = ()  # the queues that `changed` last waited for
        self._changed = asyncio.Event()

    def submit(self, verb: Verb, *args: Any) -> asyncio.Future[Any]:
        """Queue an operation and return a future for its result."""
        future: asyncio.Future[Any] = self._loop.create_future()
        self._engine.add(Job(verb, args, partial(self._call_on_loop, resolve, future)))
        return future

    def forget_changes(self) -> None:
        """Discard pending commit notifications, so that `changed()` waits for a new commit."""
        self._changed.clear()

    async def changed(self, queues: Collection[str]) -> None:
        """Wait until a commit may have made a task ready in one of `queues`. May return early."""
        if queues != self._wanted:  # earlier notifications for these queues were missed
            self._wanted = queues
            self._engine.watch(self._on_commit)
        else:
            await self._changed.wait()

    def close(self) -> None:
        """Stop watching for commits."""
        self._engine.unwatch(self._on_commit)

    def _on_commit(self, summary: CommitSummary) -> None:
        if summary.foreign or not summary.ready.isdisjoint(self._wanted):
            self._call_on_loop(self._changed.set)

    def _call_on_loop(self, callback: Callable[..., None], *args: Any) -> None:
        with suppress(RuntimeError):  # the loop is closed, so no caller is waiting
            self._loop.call_soon_threadsafe(callback, *args)


class RemoteLoopEngine(_BaseEngine):
    """Runs operations on a store in PostgreSQL or D1. Call its methods only from the loop's thread."""

    def __init__(
        self, backend: Callable[[Deliver], Backend], meter: EngineMetrics, loop: asyncio.AbstractEventLoop
    ) -> None:
        self.meter = meter
        self._loop = loop
        self._pools = {lane: ThreadPoolExecutor(size, "tessera-read") for lane, size in READ_THREADS.items()}
        super().__init__(backend(self._deliver), self._pools.values())

    def submit(self, verb: Verb, *args: Any) -> asyncio.Future[Any]:
        """Queue an operation and return a future for its result."""
        future: asyncio.Future[Any] = self._loop.create_future()
        self.call(partial(resolve, future), verb, *args)
        return future

    def call(self, then: Callable[[Any], None], verb: Verb, *args: Any) -> None:
        """Queue an operation, and call `then` with its result or error after the commit."""
        notice_fork()
        if self._closed_reason is not None:
            then(Unavailable(self._closed_reason, definite=True))
        else:
            self._backend.add(Job(verb, args, then))

    def read(self, query: Verb, *args: Any) -> asyncio.Future[Any]:
        """Run a read-only operation in a worker thread."""
        return self.compute(self._backend.reader(query, *args), lane_of(args))

    def compute(self, work: Callable[[], Any], lane: str | None = None) -> asyncio.Future[Any]:
        """Run a function in a worker thread."""
        notice_fork()
        if self._closed_reason is not None:
            future: asyncio.Future[Any] = self._loop.create_future()
            future.set_exception(Unavailable(self._closed_reason, definite=True))
            return future
        return self._loop.run_in_executor(self._pools[lane], work)

    def watch(self, callback: Callable[[CommitSummary], None]) -> None:
        """Call `callback` on the loop after each commit, by any process, that changed something."""

        def on_loop(summary: CommitSummary) -> None:
            if self._closed_reason is None:
                self._loop.call_soon_threadsafe(callback, summary)

        self._backend.listen(on_loop)

    def commit_mark(self) -> object:
        """Return None, because this engine has no cheap marker that changes with every commit.

        The caller must query the store to detect changes by other processes.
        """
        return None

    def _deliver(self, jobs: list[Job]) -> None:
        self._loop.call_soon_threadsafe(answer, jobs)


class Clock:
    """A thread-safe clock that follows the database's time but never goes backwards.

    A small backward jump in the database's time pauses this clock until the database catches up. After a
    large jump, as in a failover, it keeps ticking on its own.

    It never returns a time before the latest timestamp in the store.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._elapsed_us = runtime.elapsed_us
        self._lock = threading.Lock()
        self.last = 0  # the latest timestamp returned
        self._last_elapsed = runtime.elapsed_us()
        self.scripted = runtime.now_us if runtime.scripted else _no_scripted_time

    def instant(self, reading: int, seen: int) -> int:
        """Advance the clock and return the timestamp for a new transaction.

        The result is never earlier than `reading` (the database's clock), `seen` (the latest timestamp in the
        store) or the previous result.
        """
        with self._lock:
            elapsed = self._elapsed_us()
            advanced = self.last + elapsed - self._last_elapsed
            stepped_back = advanced - reading >= CLOCK_STEP_US
            self.last = max(reading, seen, advanced if stepped_back else self.last)
            self._last_elapsed = elapsed
            return self.last


def _no_scripted_time() -> None:
    """Return None, meaning that the database's real clock is used instead of a simulated test time."""
