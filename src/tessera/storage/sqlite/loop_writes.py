"""Runs SQLite writes for async application code, using the same connection as synchronous callers.

Operations that arrive during one iteration of the event loop share a transaction. A transaction normally
runs on the loop without yielding, so no application code can run in the middle of it.

To avoid blocking the loop, a thread handles disk syncs, checkpoints and waits for the write lock. A loop
that has nothing else to do syncs by itself (`run_now`).

A *job* is a queued operation, whose outcome is `AGAIN` until it has run. A *turn* runs the queued jobs.

Why: docs/decisions/sqlite.md#workers-share-the-librarys-writer
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Collection
from concurrent.futures import Executor
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any, Final, Protocol

from tessera.core.errors import Unavailable
from tessera.core.limits import BATCH_OPERATIONS_MAX
from tessera.storage.jobs import AGAIN, Job, answer, resolve
from tessera.storage.port import Verb

# Other processes send no notification, but their commits show in shared memory. It is checked less often as
# the store stays unchanged, so that an idle worker uses almost no CPU.
CHECK_SECONDS_MIN: Final = 0.001
CHECK_SECONDS_MAX: Final = 0.05
CHECK_BACKOFF: Final = 1.01


class SharedEngine(Protocol):
    """The methods that an event loop needs from the thread-based SQLite engine, `DirectEngine`."""

    def run_together(self, jobs: list[Job], *, wait: bool) -> None:
        """Run the write operations in `jobs` in one transaction, and store each result on its job."""

    def is_durable(self, jobs: list[Job]) -> bool:
        """Return True if the commits that contain the operations in `jobs` are on disk."""

    def make_durable(self, jobs: list[Job]) -> None:
        """Wait until the commits that contain the operations in `jobs` are on disk."""

    def version(self) -> object:
        """Return a value that changes with every commit by any process."""


class SqliteLoopWrites:
    """Submits write operations from an event loop to the thread-based SQLite engine.

    Call its methods only from the loop's thread.
    """

    def __init__(self, engine: SharedEngine, loop: asyncio.AbstractEventLoop, threads: Executor) -> None:
        self._engine = engine
        self._loop = loop
        self._threads = threads
        self._queue: list[tuple[Job, asyncio.Future[Any]]] = []
        self.is_blocking = False  # the loop is in `run_now`; other threads may read this
        self._turn_planned = False
        self._is_thread_writing = False  # later operations wait, so that they cannot overtake earlier ones
        self._version: object = None  # the store's version at the last `forget_changes`
        self._unsynced: SimpleQueue[list[Job] | None] | None = None  # set while the sync thread runs

    def submit(self, verb: Verb, *args: Any) -> asyncio.Future[Any]:
        """Queue an operation and return a future that resolves once its outcome is on disk."""
        future: asyncio.Future[Any] = self._loop.create_future()
        job = Job(verb, args, partial(resolve, future))
        job.outcome = AGAIN
        self._queue.append((job, future))
        self._plan_turn()
        return future

    def run_now(self, verb: Verb, *args: Any) -> asyncio.Future[Any]:
        """Like `submit`, but commit and sync before returning, unless the operation must wait for a lock."""
        self.is_blocking = True
        try:
            return self.submit(verb, *args)
        finally:
            self.is_blocking = False

    def forget_changes(self) -> None:
        """Ignore all commits so far, so that `changed()` waits for a new one."""
        self._version = self._engine.version()

    async def changed(self, queues: Collection[str]) -> None:
        """Wait until any process commits to the store, whether or not the commit affects `queues`."""
        seconds = CHECK_SECONDS_MIN
        while self._engine.version() == self._version:
            await asyncio.sleep(seconds)
            seconds = min(seconds * CHECK_BACKOFF, CHECK_SECONDS_MAX)

    def close(self) -> None:
        """End the sync thread once it has finished its work."""
        unsynced, self._unsynced = self._unsynced, None
        if unsynced is not None:
            unsynced.put(None)

    def _plan_turn(self) -> None:
        if not self._queue or self._turn_planned or self._is_thread_writing:
            return
        if self.is_blocking:
            self._turn()
        else:
            self._turn_planned = True
            self._loop.call_soon(self._turn)

    def _turn(self) -> None:
        self._turn_planned = False
        jobs = [job for job, future in self._queue[:BATCH_OPERATIONS_MAX] if not future.cancelled()]
        del self._queue[:BATCH_OPERATIONS_MAX]
        try:
            if jobs:
                self._run(jobs)
        except BaseException as error:  # no caller may be left waiting
            self._deliver(jobs, self._is_thread_writing, error)
            if not isinstance(error, Exception):
                raise
        self._plan_turn()

    def _run(self, jobs: list[Job]) -> None:
        self._engine.run_together(jobs, wait=False)
        if left := [job for job in jobs if job.outcome is AGAIN]:
            self._is_thread_writing = True
            self._threads.submit(self._finish_in_thread, jobs, left)
        elif self.is_blocking or self._engine.is_durable(jobs):
            self._engine.make_durable(jobs)
            answer(jobs)
        else:
            self._unsynced = self._unsynced or self._start_sync_thread()
            self._unsynced.put(jobs)

    def _start_sync_thread(self) -> SimpleQueue[list[Job] | None]:
        """Start a thread that syncs the batches in the returned queue. A pool costs more for each batch."""

        def sync_each() -> None:
            for jobs in iter(unsynced.get, None):
                self._finish_in_thread(jobs, left=[])

        unsynced: SimpleQueue[list[Job] | None] = SimpleQueue()
        threading.Thread(target=sync_each, name="tessera-worker-sync", daemon=True).start()
        return unsynced

    def _finish_in_thread(self, jobs: list[Job], left: list[Job]) -> None:
        """Run the unfinished jobs in `left`, sync the disk, then deliver the outcomes of all `jobs`."""
        failure = None
        try:
            if left:
                self._engine.run_together(left, wait=True)
            self._engine.make_durable(jobs)
        except BaseException as error:
            failure = error
        with suppress(RuntimeError):  # the loop is closed, so no caller is waiting
            self._loop.call_soon_threadsafe(self._deliver, jobs, bool(left), failure)

    def _deliver(self, jobs: list[Job], thread_wrote: bool, failure: BaseException | None) -> None:
        if failure is not None:
            if not isinstance(failure, Exception):
                failure = Unavailable(f"interrupted by {type(failure).__name__}")
            for job in jobs:
                job.outcome = failure
        answer(jobs)
        if thread_wrote:
            self._is_thread_writing = False
            self._plan_turn()
