"""Queues of write operations, and the threads that run and retry them on borrowed connections.

The operations in a queue share one transaction, and larger batches cost less per operation. So normally only
one thread per queue works, while the next batch builds up. More threads join in if operations have waited a
while or the queue is long. An operation that must run again returns to the queue, so that a connection is
borrowed for only one transaction.

A *job* is a queued operation. The *leader* is the one thread that waits to start the next transaction.
`Undelivered` means that a job must first wait for tasks that an application has inserted to be enqueued.
"""

from __future__ import annotations

import logging
import threading
from collections import deque
from contextlib import ExitStack
from typing import Final

import psycopg

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import DATABASE_WAIT_SECONDS_MAX, LOST_RACES_MAX, SECOND_US
from tessera.core.loggers import get_logger
from tessera.storage.jobs import AGAIN, Job, name_of
from tessera.storage.port import LostRace
from tessera.storage.postgres.connection import Lost, UnknownOutcome, translate_error
from tessera.storage.postgres.database import Database, Undelivered
from tessera.storage.postgres.pool import Loan, Pool, Use
from tessera.storage.remote_engine import Deliver

POSTGRES_BACKLOG_THRESHOLD: Final = 24  # start a second writer thread when this many operations are waiting
LATE_SECONDS: Final = 0.004  # or when operations have waited this long
# Delays before a claim retries tasks that were locked by other transactions.
CLAIM_RETRY_DELAYS_SECONDS: Final = (0.01, 0.03, 0.1)
WRITE_THREADS_MAX: Final = 3  # concurrent transactions for each type of write operation
log = get_logger("tessera.storage")
_PAUSE_SECONDS = 0.1  # before an unavailable database is tried again
# A slower transaction has probably queued for a lock. More connections would lengthen that queue, whereas
# a larger batch takes the lock only once.
_CONGESTED_SECONDS = 0.25
_CONGESTED_WAIT_SECONDS_MAX = 4
POSTGRES_BATCH_MAX: Final = 128  # operations per transaction on PostgreSQL


class WriteQueue:
    """Runs one type of write operation in batches. Every job ends with a result or an error."""

    def __init__(self, pool: Pool, use: Use, deliver: Deliver) -> None:
        self._pool = pool
        self._database = pool.database
        self._use = use
        self._deliver = deliver
        self._queue: deque[Write] = deque()
        lock = threading.RLock()
        self._changed = threading.Condition(lock)  # wakes the leader
        self._needs_leader = threading.Condition(lock)  # wakes the other threads
        self._has_leader = False  # one thread at a time waits for the next batch and its connection
        self._claim_delay = threading.Lock()  # held by the one thread that waits to retry empty claims
        self._threads: list[threading.Thread] = []
        self._running = 0  # transactions
        self._last_seconds = 0.0  # how long the latest one took
        self._is_closed = False

    def add(self, job: Job) -> None:
        """Queue a job. Its outcome is delivered in one of the queue's threads."""
        write = Write(job, self._database)
        with self._changed:
            if self._is_closed:
                raise Unavailable("the store is closed", definite=True)
            self._queue.append(write)
            if len(self._queue) in (1, POSTGRES_BACKLOG_THRESHOLD):
                self._wake()

    def run_here(self, job: Job) -> bool:
        """Try a job on cached rows in this thread, without waiting. Return False if it must be queued."""
        with self._changed:
            if self._queue or self._running:
                return False
            self._running += 1
        try:
            with self._pool.borrow(self._use, seconds=0) as loan:
                return not loan.is_reserve and loan.writer.run([job], in_caller=True)
        except (UnknownOutcome, psycopg.Error) as error:
            return not Write(job, self._database).retries_after(error)
        except (Lost, LostRace, Unavailable):
            return False
        finally:
            self._end_transaction(again=[])

    def close(self) -> None:
        """Finish the queued jobs, then stop the threads."""
        with self._changed:
            self._is_closed = True
            self._wake()
        for thread in self._threads:
            thread.join()

    def _wake(self) -> None:
        """Make a thread look at any queued jobs, and start one if all are occupied."""
        if self._is_closed:
            self._needs_leader.notify_all()
        if not self._queue:
            return
        if self._has_leader:
            self._changed.notify()
            return
        self._needs_leader.notify()
        occupied = self._running + self._claim_delay.locked()
        if len(self._threads) < min(occupied + 1, WRITE_THREADS_MAX) and not self._is_closed:
            thread = threading.Thread(
                target=self._work, name=f"tessera-{self._use.name.lower()}", daemon=True
            )
            thread.start()
            self._threads.append(thread)

    def _work(self) -> None:
        while self._lead():
            with ExitStack() as borrowed:
                try:
                    loan = borrowed.enter_context(self._pool.borrow(self._use))
                except TesseraError as error:
                    self._fail_overdue(error)
                    continue
                batch = self._take_batch()  # only now, because it grows during the wait for a connection
                try:
                    again = self._run(loan, batch)
                except Undelivered as undelivered:
                    borrowed.close()
                    self._retry_after_delivery(undelivered, batch)
                    continue
                skipped_tasks = loan.writer.passed_over
            # Results are delivered last, so that a caller's next operation needs no second connection.
            self._end_transaction(again)
            done = [write for write in batch if write not in again]
            if skipped_tasks:
                self._retry_empty_claims(done)
            else:
                self._finish(done)

    def _lead(self) -> bool:
        """Become the leader, and wait until a transaction should begin. Return False once all is done."""
        with self._changed:
            self._needs_leader.wait_for(lambda: (self._queue or self._is_closed) and not self._has_leader)
            if not self._queue:
                return False
            self._has_leader = True
            if self._queue[0].job.is_large:  # a third claim would find its candidates locked
                self._changed.wait_for(lambda: self._running < 2)
            elif self._last_seconds > _CONGESTED_SECONDS:
                seconds = min(2 * self._last_seconds, _CONGESTED_WAIT_SECONDS_MAX)
                self._changed.wait_for(lambda: not self._running, seconds)
            else:
                self._changed.wait_for(
                    lambda: not self._running or len(self._queue) >= POSTGRES_BACKLOG_THRESHOLD, LATE_SECONDS
                )
            return True

    def _take_batch(self) -> list[Write]:
        with self._changed:
            first = self._queue.popleft()
            batch = [first]
            others = list[Write]()
            while self._queue and len(batch) < first.batch_max and not batch[-1].job.is_large:
                write = self._queue.popleft()
                # Jobs that run on cached rows need one round trip, so they are not mixed with others.
                fits = write.is_optimistic == first.is_optimistic and write.batch_max == first.batch_max
                if fits:
                    batch.append(write)
                else:
                    others.append(write)
            self._queue.extendleft(reversed(others))
            self._running += 1
            self._has_leader = False
            self._wake()
            return batch

    def _run(self, loan: Loan, batch: list[Write]) -> list[Write]:
        """Run one transaction, and return the writes that must run again."""
        loan.writer.passed_over = False
        elapsed_us = self._database.runtime.elapsed_us
        start = elapsed_us()
        try:
            loan.writer.run([write.job for write in batch])
        except Undelivered:
            raise
        except Exception as error:
            log.debug("a transaction failed", exc_info=True)
            again = [
                write
                for write in batch
                if write.retries_after(error, batch_size=len(batch), on_reserve=loan.is_reserve)
            ]
            if again and isinstance(error, Lost | Unavailable):
                self._database.closing.wait(_PAUSE_SECONDS)
            return again
        self._last_seconds = (elapsed_us() - start) / SECOND_US
        return [write for write in batch if write.retries_after_commit()]

    def _retry_after_delivery(self, undelivered: Undelivered, batch: list[Write]) -> None:
        undelivered.wait()
        for write in batch:
            write.job.awaits_inbox = False
        self._end_transaction(batch)

    def _end_transaction(self, again: list[Write]) -> None:
        with self._changed:
            self._running -= 1
            self._queue.extend(again)
            self._wake()

    def _fail_overdue(self, error: TesseraError) -> None:
        """Pause, then fail the jobs that have waited long enough for an unreachable database."""
        self._database.closing.wait(_PAUSE_SECONDS)
        failed: list[Write] = []
        with self._changed:
            for _ in range(len(self._queue)):
                write = self._queue.popleft()
                if write.retries_after(error):
                    self._queue.append(write)
                else:
                    failed.append(write)
            self._has_leader = False
            self._wake()
        self._finish(failed)

    def _retry_empty_claims(self, done: list[Write]) -> None:
        """Deliver a batch that skipped locked tasks, but queue its empty claims again after a delay."""
        empty = [
            write
            for write in done
            if isinstance(write.job.outcome, self._database.hints.empty_results)
            and write.empty_claims < len(CLAIM_RETRY_DELAYS_SECONDS)
        ]
        if not empty or self._is_closed or not self._claim_delay.acquire(blocking=False):
            self._finish(done)
            return
        with self._changed:
            self._wake()
        self._finish([write for write in done if write not in empty])
        self._database.closing.wait(CLAIM_RETRY_DELAYS_SECONDS[empty[0].empty_claims])
        self._claim_delay.release()
        for write in empty:
            write.empty_claims += 1
        with self._changed:
            self._queue.extend(empty)
            self._wake()

    def _finish(self, writes: list[Write]) -> None:
        if writes:
            self._deliver([write.job for write in writes])


class Write:
    """A queued job, and the record of its attempts.

    Attributes:
        is_optimistic: Whether the job may run on cached rows.
        batch_max: The most jobs that its next transaction may have.
    """

    def __init__(self, job: Job, database: Database) -> None:
        self.job = job
        self.is_optimistic = database.hints.is_optimistic(job)
        # Unless they run as one, the later jobs of a batch would read while a deferred lock is held.
        runs_alone = not getattr(job.verb, "for_many", None) and database.hints.locks_to_defer([job])
        self.batch_max = 1 if runs_alone else POSTGRES_BATCH_MAX
        self.empty_claims = 0
        self._database = database
        self._reset()

    def retries_after_commit(self) -> bool:
        """Return True if the committed transaction only processed overdue work that precedes the job."""
        if self.job.outcome is not AGAIN:
            return False
        self.batch_max = 1
        self._reset()  # only consecutive failures count, however many transactions the job needs
        return True

    def retries_after(self, error: Exception, *, batch_size: int = 1, on_reserve: bool = False) -> bool:
        """Return True if the job should run again after `error`. Otherwise, set the job's outcome.

        Args:
            error: Why the transaction failed, or could not begin.
            batch_size: The number of jobs in the transaction, any of which may have caused the error.
            on_reserve: Whether it ran on the pool's reserve, where lock waits end early.
        """
        job = self.job
        job.overdue_processed = self._overdue_processed
        job.has_conflicted |= isinstance(error, LostRace)
        if isinstance(error, UnknownOutcome):
            job.outcome = error
            return False
        if batch_size > 1:
            # A brief wait may only have met a busy lock, for which every separate job would queue again.
            was_brief = on_reserve and isinstance(error, psycopg.errors.LockNotAvailable)
            self.batch_max = (batch_size + 1) // 2 if was_brief else 1
        if batch_size > 1 or self._is_transient(error, on_reserve):
            job.outcome = None
            return True
        job.outcome = _reported(error)
        if isinstance(error, Lost | LostRace | Unavailable):
            log.warning("operation %s failed: %s", name_of(job.verb), job.outcome)
        elif job.outcome is not error:
            level = logging.ERROR if type(job.outcome) is TesseraError else logging.WARNING
            log.log(level, "operation %s failed", name_of(job.verb), exc_info=error)
        return False

    def _reset(self) -> None:
        self._races = self._losses = 0
        self._overdue_processed = self.job.overdue_processed
        self._until = self._database.runtime.elapsed_us() + DATABASE_WAIT_SECONDS_MAX * SECOND_US
        self.job.until = self._until

    def _is_transient(self, error: Exception, on_reserve: bool) -> bool:
        if isinstance(error, LostRace):
            log.debug("an operation lost a race: %s", error)
            self._races += 1
            return self._races < LOST_RACES_MAX
        has_time = self._database.runtime.elapsed_us() < self._until
        if isinstance(error, psycopg.errors.LockNotAvailable):
            return on_reserve and has_time
        if self._database.closing.is_set():
            return False
        if isinstance(error, Lost):
            self._losses += 1
            return has_time or self._losses == 1  # noticing the first loss may have taken all the time
        return isinstance(error, Unavailable) and has_time


def _reported(error: Exception) -> TesseraError:
    """Return the error that the caller of a failed operation sees."""
    if isinstance(error, TesseraError):
        return error
    if isinstance(error, LostRace):
        return Unavailable("the operation kept conflicting with other writes; try again", definite=True)
    if isinstance(error.__cause__, psycopg.errors.ReadOnlySqlTransaction):  # why the connection was closed
        return translate_error(error.__cause__)
    return translate_error(error)
