"""The SQLite engine for threads, used by the library and the CLI.

Concurrent callers share one transaction and one disk sync (group commit). One thread, the leader, runs the
jobs of all waiting threads while they sleep. Before it waits for the disk, it makes the next thread the
leader, so that the next batch runs during the sync. A sleeping thread is woken only once: either to lead, or
because its job is done.

Threads from one batch tend to submit their next jobs at about the same time. A new leader therefore waits
briefly for them, instead of committing alone and forcing a second sync.

A *job* is a queued operation. Its outcome is `AGAIN` until it has run, and its `number` is then the commit
that must be on disk before the outcome is returned.

Why: docs/decisions/sqlite.md#one-writer-with-group-commit
"""

from __future__ import annotations

import threading
from collections import deque
from typing import TYPE_CHECKING, Any, Final

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import QUERY_WAIT_SECONDS_MAX, READERS_MAX, SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.system.fork_detection import notice_fork
from tessera.storage.forks import TO_REOPEN, USED_BY_PARENT, abandon, forbid_reopen, register_fork_hooks
from tessera.storage.jobs import AGAIN, Job
from tessera.storage.port import Answer, LoopWrites, Verb
from tessera.storage.sqlite.lasting_locks import wal_position
from tessera.storage.sqlite.readers import Reader, Readers
from tessera.storage.sqlite.writer import Writer, run_alone
from tessera.storage.store_files import StoreFiles, translate_os_errors

if TYPE_CHECKING:
    import asyncio
    from concurrent.futures import Executor

FILES_CHECK_SECONDS: Final = 1  # how often the library checks that the store's files are still in place
_LOST = (
    "the store's database, -wal or -shm file was removed or replaced while this process had it open, so "
    "new writes would be lost: reopen the store"
)


class Done:
    """A stand-in for a `Future` whose operation has already finished. It is cheaper to create."""

    __slots__ = ("_outcome",)

    def __init__(self, outcome: Any) -> None:
        self._outcome = outcome

    def done(self) -> bool:
        """Return True, since the operation has already finished."""
        return True

    def result(self) -> Any:
        """Return the operation's result, or raise its error."""
        if isinstance(self._outcome, Exception):
            raise self._outcome
        return self._outcome


class DirectEngine:
    """A SQLite `Engine` that runs operations in the calling threads."""

    def __init__(self, path: str, runtime: Runtime) -> None:
        self._path = path
        self._runtime = runtime
        self._elapsed_us = runtime.elapsed_us
        self._group_commit = GroupCommit()
        self._reopening = threading.Lock()
        self._forking = Waiter(None)  # our entry in the commit queue during a fork
        self._is_paused = False  # True if that entry became the leader
        self._held: list[Reader | None] = []  # the readers held during a fork
        self._open()
        register_fork_hooks(self)

    def _open(self) -> None:
        self._writer = Writer(self._path, self._runtime)
        self._readers = Readers(self._path, self._runtime, self._writer)
        self._files = StoreFiles(self._path)
        self._checked_us = self._elapsed_us()  # when the files were last checked
        self._closed_reason: str | None = None  # set once the engine is closed

    def submit(self, verb: Verb, *args: Any) -> Answer:
        """Run an operation, wait for it, and return its outcome as an already finished future."""
        job = Job(verb, args)
        job.outcome = AGAIN
        self._check()
        waiter = Waiter(job)
        try:
            if self._group_commit.join(waiter):
                self._lead(waiter, job)
        except BaseException:  # an interrupt, possibly while waiting: the job has either run or never will
            self._group_commit.leave(waiter)
            _wake(waiter.others)
            raise
        if job.outcome is AGAIN:
            raise Unavailable(
                "the operation did not run: the writing thread was interrupted; try again", definite=True
            )
        if not job.provisional:
            self._writer.wal.wait_for_sync(job.number)
        return Done(job.outcome)

    def read(self, query: Verb, *args: Any) -> Any:
        """Run a read-only operation on a separate connection, so that it does not block writes."""
        self._check()
        self._check_files()
        return self._readers.read(query, *args)

    def on_loop(self, loop: asyncio.AbstractEventLoop, threads: Executor) -> LoopWrites:
        """Return an interface through which an event loop shares this engine's writer."""
        from tessera.storage.sqlite.loop_writes import SqliteLoopWrites  # imported lazily: it loads asyncio

        self._reopen_after_fork()
        return SqliteLoopWrites(self, loop, threads)

    def run_together(self, jobs: list[Job], *, wait: bool) -> None:
        """Run the write operations in `jobs` as a batch, without syncing them to disk.

        Every `job.outcome` must be `AGAIN` ("not finished") on entry. A job that finishes gets its result or
        error there. The caller must rerun any job that is still `AGAIN` afterwards.

        If `wait` is True, this waits for the write lock, and retries a failed batch one job at a time.
        """
        exclusive = Waiter(None)
        try:
            if self._group_commit.join(exclusive, seconds=-1 if wait else 0):
                self._run_all(jobs, wait=wait)
        finally:
            self._group_commit.leave(exclusive)

    def is_durable(self, jobs: list[Job]) -> bool:
        """Return True if the commits that contain the operations in `jobs` are on disk."""
        return self._writer.wal.synced >= max(job.number for job in jobs)

    def make_durable(self, jobs: list[Job]) -> None:
        """Wait until the commits that contain the operations in `jobs` are on disk."""
        self._writer.wal.wait_for_sync(max(job.number for job in jobs))

    def version(self) -> object:
        """Return a value that changes with every commit by any process. This needs no system call."""
        try:
            position = wal_position(self._writer.locks.header())
            return position.restarts, position.frames
        except ValueError:  # the store is closed
            return None

    def close(self) -> None:
        """Close the store. A second call does nothing."""
        notice_fork()
        with self._reopening:
            if self._closed_reason is TO_REOPEN:
                self._closed_reason = "the store is closed"
        exclusive = Waiter(None)
        try:
            self._group_commit.join(exclusive)
            if self._closed_reason is None:
                self._closed_reason = "the store is closed"
                self._readers.close()
                self._writer.close()
        finally:
            self._group_commit.leave(exclusive)

    def before_fork(self) -> None:
        """Wait for running SQLite calls to finish, and block new ones until the fork is done.

        If the wait times out, the fork goes ahead, but the child cannot open this store. That happens if, for
        example, the forking thread is itself in a SQLite call.
        """
        self._is_paused = self._group_commit.join(self._forking, QUERY_WAIT_SECONDS_MAX)
        self._held = self._readers.hold() if self._closed_reason is None else []

    def after_fork_in_parent(self) -> None:
        """Resume the engine in the parent after a fork."""
        self._readers.put_back(self._held)
        self._group_commit.leave(self._forking)

    def after_fork_in_child(self) -> None:
        """Disable the engine in the child, which must not use the parent's connections."""
        if self._closed_reason is None:
            connections = [reader.connection for reader in self._held if reader]
            if self._is_paused and len(self._held) == READERS_MAX:
                for connection in (self._writer.connection, *connections):
                    abandon(connection)
            else:
                forbid_reopen(self._path, self._writer, self._readers)
        self._closed_reason = USED_BY_PARENT
        self._group_commit = GroupCommit()
        self._reopening = threading.Lock()

    def after_unannounced_fork(self) -> None:
        """Give up the parent's connections. The next operation opens new ones."""
        reason = self._closed_reason or TO_REOPEN
        self._is_paused = self._group_commit.is_idle
        self._held = self._readers.hold() if self._readers.is_idle else []
        self.after_fork_in_child()
        self._closed_reason = reason

    def _reopen_after_fork(self) -> None:
        notice_fork()
        if self._closed_reason is TO_REOPEN:
            with self._reopening:
                if self._closed_reason is TO_REOPEN:
                    self._open()

    def _check(self) -> None:
        self._reopen_after_fork()
        if self._closed_reason is not None:
            raise Unavailable(self._closed_reason, definite=True, permanent=True)

    def _check_files(self) -> None:
        """Raise `Unavailable` if the store's files were removed or replaced.

        The check needs several system calls, so it runs at most once per `FILES_CHECK_SECONDS`.
        """
        now_us = self._elapsed_us()
        if now_us - self._checked_us >= FILES_CHECK_SECONDS * SECOND_US:
            with translate_os_errors():
                lost = self._files.are_replaced()
            if lost:
                raise Unavailable(_LOST, definite=True)
            self._checked_us = now_us

    def _lead(self, leader: Waiter, job: Job) -> None:
        """Run this job and all waiting jobs, then wake their threads once the commit is on disk."""
        timeout = self._writer.wal.meter.sync_us / SECOND_US  # waiting is worth up to one extra sync
        try:
            others = self._group_commit.take(leader, timeout)
            jobs = [job, *(waiter.job for waiter in others if waiter.job is not None)] if others else [job]
            try:
                self._run_all(jobs)
            finally:
                self._group_commit.leave(leader)
            if others:
                self._writer.wal.wait_for_sync(max(0 if job.provisional else job.number for job in jobs))
        finally:
            _wake(leader.others)

    def _run_all(self, jobs: list[Job], *, wait: bool = True) -> None:
        try:
            self._run(jobs, wait)
        except BaseException as error:  # an interrupt: report it to every thread in the batch
            self._writer.rollback()
            for job in jobs:
                job.outcome = Unavailable(f"interrupted by {type(error).__name__}")
            raise
        finally:
            self._writer.run_callbacks()

    def _run(self, jobs: list[Job], wait: bool) -> None:
        try:
            self._check()  # the engine may have been closed while we waited
            self._check_files()
            if wait:
                self._writer.begin()
            elif not self._writer.try_begin():
                return
        except TesseraError as error:
            for job in jobs:
                job.outcome = error
            return
        try:
            self._writer.attempt(jobs)
            number = self._writer.commit()
        except Exception:
            self._writer.rollback()
            for job in jobs:
                if wait:
                    run_alone(self._writer, job)
                else:
                    job.outcome = AGAIN
                    job.overdue_processed = 0
        else:
            for job in jobs:
                job.number = number
        for job in jobs:
            if wait and job.outcome is AGAIN:
                run_alone(self._writer, job)


class Waiter:
    """A thread that is waiting for its turn to write to SQLite.

    `job` is the operation to run. If `job` is None, the thread wants the write connection to itself.
    """

    __slots__ = ("asleep", "job", "others")

    def __init__(self, job: Job | None) -> None:
        self.job = job
        self.asleep: threading.Lock | None = None  # held until the thread is woken
        self.others: list[Waiter] = []  # the entries whose jobs this leader runs

    def wake(self) -> None:
        """Wake the thread if it is sleeping."""
        asleep, self.asleep = self.asleep, None
        if asleep is not None:
            asleep.release()


class GroupCommit:
    """The thread-safe group commit queue of one engine."""

    def __init__(self) -> None:
        self._mutex = threading.Lock()  # held only briefly
        self._leader: Waiter | None = None
        self._waiting: deque[Waiter] = deque()
        self._last_followers = 0  # the number of followers in the last batch
        self._complete: threading.Lock | None = None  # held until that many threads are waiting

    def __len__(self) -> int:
        """Return the number of threads that are waiting to write."""
        return len(self._waiting)

    @property
    def is_idle(self) -> bool:
        """True if no thread is using the write connection."""
        return self._leader is None

    def join(self, waiter: Waiter, seconds: float = -1) -> bool:
        """Wait for a turn to write. Return True if this thread is now the leader, which runs the batch.

        Returns False if another thread has run `waiter`'s job, or if `seconds` have passed (-1 means no
        timeout). A leader must call `leave` when it is done.

        To get exclusive use of the write connection, pass a `waiter` that has no job.
        """
        with self._mutex:
            if self._leader is None:
                self._leader = waiter
                return True
            waiter.asleep = asleep = _held()
            self._waiting.append(waiter)
            if self._complete is not None and len(self._waiting) >= self._last_followers:
                self._complete.release()
                self._complete = None
        if not asleep.acquire(timeout=seconds):
            with self._mutex:
                if waiter in self._waiting:
                    self._waiting.remove(waiter)
        return self._leader is waiter

    def take(self, leader: Waiter, seconds: float) -> list[Waiter]:
        """Collect a batch of waiting threads. The caller must run their operations and wake them.

        Waits for as many threads as the previous batch had, but gives up if none arrives for `seconds`.
        Threads are taken in order, stopping at the first that needs exclusive use of the connection.
        """
        if len(self._waiting) < self._last_followers:
            self._wait(seconds)
        if self._waiting:
            with self._mutex:
                while self._waiting and self._waiting[0].job is not None:
                    leader.others.append(self._waiting[0])  # add before removing; see `leave`
                    self._waiting.popleft()
        self._last_followers = len(leader.others)
        return leader.others

    def leave(self, waiter: Waiter) -> None:
        """Stop waiting to write. If it was `waiter`'s turn, pass the turn to the next waiting thread.

        If this call is interrupted, it is safe to call it again.
        """
        with self._mutex:
            if self._leader is waiter:
                if self._waiting and self._waiting[0] in waiter.others:
                    self._waiting.popleft()
                self._leader = self._waiting[0] if self._waiting else None
            elif waiter in self._waiting:
                self._waiting.remove(waiter)
            leader = self._leader
            if leader is not None and leader.asleep is not None:
                if self._waiting and self._waiting[0] is leader:
                    self._waiting.popleft()
                leader.wake()

    def _wait(self, seconds: float) -> None:
        with self._mutex:
            if len(self._waiting) >= self._last_followers:
                return
            self._complete = complete = _held()
        seen = -1
        while seen < len(self._waiting):
            seen = len(self._waiting)
            if complete.acquire(timeout=seconds):
                return
        with self._mutex:
            self._complete = None


def _held() -> threading.Lock:
    lock = threading.Lock()
    lock.acquire()
    return lock


def _wake(waiters: list[Waiter]) -> None:
    for waiter in waiters:
        waiter.wake()
