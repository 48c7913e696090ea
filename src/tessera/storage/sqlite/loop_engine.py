"""The SQLite engine for an event loop, used by the service.

A turn is one iteration of the event loop. Operations that arrive during a turn run together at the end of the
turn, in the open transaction. While another process holds the write lock, operations stay queued and the loop
keeps running.

On a fast disk, the transaction stays open while operations keep arriving. The loop's own thread commits,
syncs and responds. A separate sync thread would be slower, because of contention for the GIL.

On a slow disk, a separate thread syncs. When many operations are queued, the loop commits half of them and
runs the other half during that sync. This keeps the loop from sitting idle while the disk works.

Claims have low priority. They run and respond after the other operations in their turn. Each turn runs only a
few claims, so that new requests are read in between.

Heartbeats have high priority. On a fast disk, the first heartbeat in a turn is run and synced as soon as it
arrives. Any others wait for the next turn, so that a burst of heartbeats still shares a commit.

A *job* is a queued operation, or *verb*. Its `number` is the commit that must be on disk before it responds.

Why: docs/decisions/sqlite.md#one-writer-with-group-commit
"""

from __future__ import annotations

import asyncio
import sys
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from queue import SimpleQueue
from typing import Any, Final

from tessera.core.errors import Unavailable
from tessera.core.limits import BATCH_OPERATIONS_MAX, BUSY_SECONDS_MAX, SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.system.fork_detection import notice_fork
from tessera.storage.forks import USED_BY_PARENT, forbid_reopen, register_fork_hooks
from tessera.storage.jobs import AGAIN, READ_THREADS, Job, answer, lane_of, resolve
from tessera.storage.port import CommitSummary, Verb
from tessera.storage.sqlite.connection import Busy
from tessera.storage.sqlite.lasting_locks import wal_position
from tessera.storage.sqlite.readers import Readers
from tessera.storage.sqlite.wal import Checkpointer
from tessera.storage.sqlite.writer import Writer, run_alone

CLAIMS_PER_TURN_MAX: Final = 12  # per event loop iteration, so that other requests are not starved

BUSY_RETRY_SECONDS = 0.001
SPOT_SYNC_US_MAX = 2_000  # slower syncs run in the thread, so that they do not stall the loop
GATHER_VERBS_MAX = 64  # a transaction of this size stops waiting for more operations
CLAIMS_BESIDE_HEARTBEATS_MAX = 6  # in the turn after a heartbeat, because another is likely to follow
SPLIT_VERBS_MIN = 16  # in a smaller turn, a second sync costs more time than it hides
# The interpreter's thread switch interval. With the default, the sync thread would wait longer for the GIL
# than for the disk.
SWITCH_SECONDS = 0.0002


class LoopEngine:
    """A SQLite `AsyncEngine`. Call its methods only from the loop's thread."""

    def __init__(self, path: str, runtime: Runtime, loop: asyncio.AbstractEventLoop) -> None:
        self._writer = Writer(path, runtime, on_loop=True)
        self.meter = self._writer.wal.meter
        self._readers = Readers(path, runtime, self._writer)
        self._pools = {lane: ThreadPoolExecutor(size, "tessera-read") for lane, size in READ_THREADS.items()}
        self._checkpointer = Checkpointer(path)
        self._loop = loop
        self._queue: deque[Job] = deque()  # waiting to run
        self._low_priority: deque[Job] = deque()  # low priority, run after the others
        self._batch: list[Job] = []  # already run in the open transaction
        self._unsynced: list[Job] = []  # committed, waiting for the next sync
        self._syncing: list[Job] | None = None  # waiting for the sync in progress
        self._is_synced = False  # set by the sync thread when that sync has finished
        self._turn_planned = False
        self._ran_urgent = False  # a high-priority operation has run since the last turn
        self._closed = False
        self._closed_reason = "the store is closed"  # the error message once the engine is closed
        self._path = path
        sys.setswitchinterval(min(SWITCH_SECONDS, sys.getswitchinterval()))
        self._go: SimpleQueue[None] = SimpleQueue()
        self._syncer = threading.Thread(target=self._sync_forever, name="tessera-sync", daemon=True)
        self._syncer.start()
        register_fork_hooks(self)

    def submit(self, verb: Verb, *args: Any) -> asyncio.Future[Any]:
        """Queue an operation and return a future that resolves once its outcome is on disk."""
        future: asyncio.Future[Any] = self._loop.create_future()
        self.call(partial(resolve, future), verb, *args)
        return future

    def call(self, then: Callable[[Any], None], verb: Verb, *args: Any) -> None:
        """Queue an operation. Once its outcome is on disk, call `then` with the result or error."""
        notice_fork()
        if self._closed:
            then(Unavailable(self._closed_reason, definite=True))
            return
        job = Job(verb, args, then)
        if job.urgent and not self._ran_urgent and self._is_disk_fast:
            self._run_immediately(job)
        else:
            self._queue_of(job).append(job)
        self._plan_turn()

    def read(self, query: Verb, *args: Any) -> asyncio.Future[Any]:
        """Run a read-only operation in a worker thread."""
        return self.compute(partial(self._readers.read, query, *args), lane_of(args))

    def compute(self, work: Callable[[], Any], lane: str | None = None) -> asyncio.Future[Any]:
        """Run a function in a worker thread."""
        notice_fork()
        if self._closed:
            future: asyncio.Future[Any] = self._loop.create_future()
            future.set_exception(Unavailable(self._closed_reason, definite=True))
            return future
        return self._loop.run_in_executor(self._pools[lane], work)

    def watch(self, callback: Callable[[CommitSummary], None]) -> None:
        """Register a callback to run on the loop after each commit that changed something."""
        self._writer.watch = callback

    def commit_mark(self) -> object:
        """Return a value that changes with every commit by any process."""
        if self._closed:
            return None
        position = wal_position(self._writer.locks.header())
        return position.restarts, position.frames

    def close(self) -> None:
        """Run the queued operations in one last transaction, and close the store.

        If too many are queued for one transaction, the rest fail with `Unavailable`.
        """
        notice_fork()
        if self._closed:
            return
        self._closed = True
        self._go.put(None)
        self._syncer.join()
        answered = self._syncing or []
        self._syncing = None
        self._run_queued(len(self._queue) + len(self._low_priority))
        self._commit()
        answered = answered + self._unsynced
        self._unsynced = []
        self._writer.wal.wait_for_sync(self._writer.wal.committed)
        left = [*self._queue, *self._low_priority]
        self._queue.clear()
        self._low_priority.clear()
        for job in left:
            job.outcome = Unavailable("the store was closed before the operation ran", definite=True)
        for pool in self._pools.values():
            pool.shutdown()
        self._checkpointer.close()
        self._readers.close()
        self._writer.close()
        answer(answered + left)

    def before_fork(self) -> None:
        """Do nothing. This engine needs no preparation for `fork()`, because the child never uses it."""

    after_fork_in_parent = before_fork  # nothing to resume in the parent

    def after_fork_in_child(self) -> None:
        """Disable the engine in the child, without using or closing the parent's connections."""
        if not self._closed:
            self._closed = True
            self._closed_reason = USED_BY_PARENT
            forbid_reopen(self._path, self._writer, self._readers, self._checkpointer)

    after_unannounced_fork = after_fork_in_child  # the event loop belongs to the parent too

    def _plan_turn(self, delay: float = 0) -> None:
        if not self._turn_planned:
            self._turn_planned = True
            if delay:
                self._loop.call_later(delay, self._turn)
            else:
                self._loop.call_soon(self._turn)

    def _turn(self) -> None:
        """Run the queued operations, and commit them when appropriate.

        The commit is put off while a disk sync is in progress, or while operations keep arriving quickly.
        """
        claims_max = CLAIMS_BESIDE_HEARTBEATS_MAX if self._ran_urgent else CLAIMS_PER_TURN_MAX
        self._turn_planned = self._ran_urgent = False
        if self._closed:
            return
        self._deliver_synced()  # the sync thread's callback may be queued behind many socket reads
        due = len(self._queue) + min(len(self._low_priority), claims_max)
        if self._syncing is None and due >= SPLIT_VERBS_MIN and not self._is_disk_fast:
            self._run_queued(due // 2)
            self._flush()
            self._plan_turn()  # run the other half after the loop has read new requests
            return
        before = len(self._batch)
        self._run_queued(due)
        if self._syncing is None:
            if self._should_wait_for_more(before):
                self._plan_turn()  # let the loop read new requests first
                return
            self._flush()
        elif len(self._batch) >= BATCH_OPERATIONS_MAX:  # bound the transaction's size
            self._commit()
        self._deliver_synced()
        if left := self._queue or self._low_priority:
            self._plan_turn(BUSY_RETRY_SECONDS if left[0].since is not None else 0)

    @property
    def _is_disk_fast(self) -> bool:
        return self.meter.sync_us <= SPOT_SYNC_US_MAX

    def _should_wait_for_more(self, before: int) -> bool:
        """Return True if the transaction should stay open for one more iteration of the event loop.

        `before` is the number of operations that the transaction held before the current iteration.
        """
        return (
            self._is_disk_fast
            and before + 1 < len(self._batch) < GATHER_VERBS_MAX
            and not any(job.urgent for job in self._batch[before:])
        )

    def _run_immediately(self, job: Job) -> None:
        """Run a high-priority operation now, commit it, sync the disk and deliver its outcome.

        Operations that were waiting for a commit or sync get their outcomes too.
        """
        self._ran_urgent = True
        self._queue.appendleft(job)
        self._run_queued(1)
        self._commit()
        jobs, self._unsynced = self._unsynced, []
        self._writer.wal.wait_for_sync(max((job.number for job in jobs), default=0))
        answer(jobs)

    def _queue_of(self, job: Job) -> deque[Job]:
        return self._low_priority if job.low_priority else self._queue

    def _run_queued(self, count: int) -> None:
        """Run up to `count` queued operations, but no more than fit in one transaction.

        Low-priority operations can always use a quarter of the batch, so that they do not starve.
        """
        count = min(count, BATCH_OPERATIONS_MAX)
        low_priority_count = min(len(self._low_priority), max(count - len(self._queue), count // 4))
        jobs = [self._queue.popleft() for _ in range(min(count - low_priority_count, len(self._queue)))]
        jobs += [self._low_priority.popleft() for _ in range(low_priority_count)]
        if not jobs:
            return
        try:
            if not self._writer.open:
                self._writer.begin()
            self._writer.attempt(jobs)
        except Busy as busy:
            self._requeue(jobs, busy)
        except Exception:
            self._batch = self._run_each(self._batch + jobs)
        else:
            again = [job for job in jobs if job.outcome is AGAIN]
            for job in again:  # they found more overdue work than one turn may process
                self._queue_of(job).append(job)
            self._batch += [job for job in jobs if job.outcome is not AGAIN] if again else jobs

    def _commit(self) -> None:
        """Commit the open transaction. Its results are held back until the next disk sync."""
        jobs, self._batch = self._batch, []
        if self._writer.open:
            try:
                number = self._writer.commit()
            except Exception:
                jobs = self._run_each(jobs)
            else:
                self.meter.batches.add(len(jobs))
                for job in jobs:
                    job.number = number
        self._unsynced += jobs
        self._writer.run_callbacks()

    def _run_each(self, jobs: list[Job]) -> list[Job]:
        """Roll back after an unexpected error, and rerun each operation in its own transaction.

        Returns the jobs that now have a result or an error. Jobs that were blocked by another process's write
        lock are queued again instead.
        """
        self._writer.rollback()
        ran = []
        for job in jobs:
            run_alone(self._writer, job)
            if isinstance(job.outcome, Busy):
                self._requeue([job], job.outcome)
            else:
                ran.append(job)
        return ran

    def _flush(self) -> None:
        """Commit, and respond to the callers once their writes are on disk.

        A disk sync that may be slow is left to a background thread.
        """
        self._commit()
        jobs, self._unsynced = self._unsynced, []
        synced = self._writer.wal.synced
        if self._is_disk_fast and not any(job.provisional for job in jobs):  # provisional writes may be large
            self._writer.wal.wait_for_sync(max((job.number for job in jobs), default=0))
            answer(jobs)
        elif any(job.number > synced for job in jobs):
            self._syncing = jobs
            self._go.put(None)
        else:
            answer(jobs)

    def _sync_forever(self) -> None:
        while True:
            self._go.get()
            if self._closed:
                return
            self._writer.wal.wait_for_sync(self._writer.wal.committed)
            self._is_synced = True
            self._loop.call_soon_threadsafe(self._deliver_synced)

    def _deliver_synced(self) -> None:
        """If the background disk sync has finished, return the synced operations' results to callers.

        It is safe to call this at any time.
        """
        if not self._is_synced:
            return
        self._is_synced = False
        jobs, self._syncing = self._syncing, None
        try:
            if self._batch or self._unsynced:
                self._flush()  # start the next sync before spending time on responses
        finally:
            answer(jobs or [])

    def _requeue(self, jobs: list[Job], busy: Busy) -> None:
        """Requeue jobs while another process holds the write lock, and fail those that waited too long."""
        now = self._writer.runtime.elapsed_us()
        again = []
        for job in jobs:
            job.since = now if job.since is None else job.since
            if now - job.since <= BUSY_SECONDS_MAX * SECOND_US:
                again.append(job)
            else:
                job.outcome = busy
                self._loop.call_soon(answer, [job])
        for job in reversed(again):
            self._queue_of(job).appendleft(job)
        if again:
            self._plan_turn(BUSY_RETRY_SECONDS)
