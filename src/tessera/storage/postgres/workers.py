"""Thread pools that run write operations, each with a few connections.

There are three pools, so that one type of work never waits for another: one for claims, one for operations on
a leased task (such as heartbeats and submits), and one for everything else.

The operations queued in a pool share one transaction, and larger batches cost less per operation. So normally
only one thread per pool works, while the next batch builds up. More threads join in if operations have waited
a while or the queue is long. A caller that finds a pool idle may borrow its connection.
"""

from __future__ import annotations

import logging
import threading
from collections import deque

import psycopg

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import (
    CLAIM_RETRY_DELAYS_SECONDS,
    DATABASE_WAIT_SECONDS_MAX,
    LATE_SECONDS,
    LOST_RACES_MAX,
    POOL_THREADS_MAX,
    POSTGRES_BACKLOG_THRESHOLD,
    POSTGRES_BATCH_MAX,
    SECOND_US,
)
from tessera.storage.jobs import AGAIN, Job, name_of
from tessera.storage.port import LostRace
from tessera.storage.postgres.connection import Lost, UnknownOutcome, translate_error
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.writer import Writer
from tessera.storage.remote_engine import Deliver

log = logging.getLogger("tessera.storage")

_PAUSE_SECONDS = 0.1  # delay before reconnecting
_FULL_SECONDS = 1  # delay before opening another connection after one could not be opened


class WorkerPool:
    """A queue of write operations (jobs), and the threads that run them on PostgreSQL."""

    def __init__(self, database: Database, name: str, deliver: Deliver) -> None:
        self._database = database
        self._name = name
        self._deliver = deliver
        self._queue: deque[Job] = deque()
        lock = threading.Lock()
        self._changed = threading.Condition(lock)  # wakes idle threads
        self._many = threading.Condition(lock)  # wakes the standby thread
        self._threads: list[threading.Thread] = []
        self._runners = [Runner(database) for _ in range(POOL_THREADS_MAX)]
        self._free = deque(self._runners)  # the most recently used connection is last
        self._full_until = 0  # open no additional connection before this time
        self._retry_lock = threading.Lock()  # held by the thread that is retrying empty claims
        self._working = self._idle = 0
        self._has_standby = False
        self._turn = 0  # the number of batches taken so far
        self._closed = False

    def add(self, job: Job) -> None:
        """Queue a job, and start a thread if one is needed."""
        with self._changed:
            if self._closed:
                raise Unavailable("the store is closed", definite=True)
            now = self._database.runtime.elapsed_us()
            job.until = now + DATABASE_WAIT_SECONDS_MAX * SECOND_US
            self._queue.append(job)
            if self._has_standby and (job.is_large or len(self._queue) == POSTGRES_BACKLOG_THRESHOLD):
                self._many.notify()
            self._call_thread()

    def run_here(self, job: Job) -> bool:
        """Run an optimistic job in this thread if the pool is idle. Return False if it must be queued."""
        with self._changed:
            if self._queue or self._working or not self._free:
                return False
            runner = self._free.pop()
            self._working += 1
        try:
            return runner.run_optimistically(job)
        finally:
            self._release(runner)
            with self._changed:
                self._working -= 1
                if self._queue:
                    self._many.notify()

    def _call_thread(self) -> None:
        """Wake or start a thread, unless one is watching the queue."""
        if self._has_standby or self._closed:
            return
        if self._idle:
            self._changed.notify()
        elif len(self._threads) < POOL_THREADS_MAX:
            name = f"tessera-{self._name}-{len(self._threads)}"
            self._threads.append(threading.Thread(target=self._work, name=name, daemon=True))
            self._threads[-1].start()

    def close(self) -> None:
        """Finish the queued jobs, then stop the threads and disconnect."""
        with self._changed:
            self._closed = True
            self._changed.notify_all()
            self._many.notify_all()
            threads = list(self._threads)
        for thread in threads:
            thread.join()
        with self._changed:
            unused, self._free, self._runners = self._free, deque(), []
        for runner in unused:
            runner.close()

    def _work(self) -> None:
        for runner, jobs in iter(self._next, None):
            if jobs:
                self._run(runner, jobs)
                continue
            if not runner.try_connect():
                self._full_until = self._database.runtime.elapsed_us() + _FULL_SECONDS * SECOND_US
            self._release(runner)

    def _release(self, runner: Runner) -> None:
        """Return a connection to the pool, or close it if the pool has disconnected meanwhile."""
        with self._changed:
            if self._runners:
                self._free.insert(len(self._free) if runner.is_connected else 0, runner)
                return
        runner.close()

    def _run(self, runner: Runner, jobs: list[Job]) -> None:
        """Run a batch of queued operations, deliver their results and release `runner`.

        If a claim in the batch gets no task because the candidates are locked, it is retried a few times.
        Only one thread per pool retries at a time, so that the others stay free for new operations.
        """
        self._execute(runner, jobs)
        blocked_claims = runner.blocked_claims(jobs)
        if not blocked_claims or not self._retry_lock.acquire(blocking=False):
            self._release(runner)  # first, so that the caller's next operation needs no second connection
            self._deliver(jobs)
            return
        try:
            self._deliver_except(blocked_claims, jobs)
            for seconds in CLAIM_RETRY_DELAYS_SECONDS:
                if not blocked_claims or self._database.closing.wait(seconds):
                    break
                with self._changed:
                    self._working += 1
                self._execute(runner, blocked_claims)
                jobs, blocked_claims = blocked_claims, runner.blocked_claims(blocked_claims)
                self._deliver_except(blocked_claims, jobs)
            self._deliver_except([], blocked_claims)
        finally:
            self._retry_lock.release()
            self._release(runner)

    def _execute(self, runner: Runner, jobs: list[Job]) -> None:
        try:
            runner.run(jobs)
        finally:
            with self._changed:
                self._working -= 1

    def _deliver_except(self, later: list[Job], jobs: list[Job]) -> None:
        if now := [job for job in jobs if job not in later]:
            self._deliver(now)

    def _next(self) -> tuple[Runner, list[Job]] | None:
        """Wait for the next batch of operations, and take a connection for it.

        Returns None once the pool is closed and empty. An empty batch means: connect to the database, then
        call again. Meanwhile, an open connection may become free and take the operations.
        """
        with self._changed:
            while not (self._queue and (self._has_room() or (self._is_late() and self._has_connection()))):
                if not self._queue or self._has_standby:
                    if self._closed and not self._queue:
                        self._changed.notify_all()
                        return None
                    self._idle += 1
                    self._changed.wait()
                    self._idle -= 1
            runner = self._free.pop()
            if self._is_additional(runner):
                return runner, []
            self._working += 1
            self._turn += 1
            jobs = [self._queue.popleft()]
            others: list[Job] = []  # one job that reads would cost every optimistic job a round trip
            is_optimistic = self._database.hints.is_optimistic
            while self._queue and len(jobs) < POSTGRES_BATCH_MAX and not jobs[-1].is_large:
                job = self._queue.popleft()
                (jobs if is_optimistic(job) == is_optimistic(jobs[0]) else others).append(job)
            self._queue.extendleft(reversed(others))
            if self._queue:
                self._call_thread()
            return runner, jobs

    def _is_additional(self, runner: Runner) -> bool:
        return not runner.is_connected and any(other.is_connected for other in self._runners)

    def _has_connection(self) -> bool:
        """Return True if a connection is free, or another one may be opened."""
        is_full = self._database.runtime.elapsed_us() < self._full_until
        return bool(self._free) and not (is_full and self._is_additional(self._free[-1]))

    def _has_room(self) -> bool:
        """Return True if an idle thread may start the next queued operation now.

        Normally only one thread works at a time, so that small operations build up into efficient batches. A
        second thread may start if the next operation is large.
        """
        return self._working < (2 if self._queue[0].is_large else 1) and self._has_connection()

    def _is_late(self) -> bool:
        """Watch the queue briefly, and return True if the pool needs another working thread.

        Another thread is needed if the queue is long or stalled, or if no thread is working. Only one thread
        watches at a time, and any other caller gets False immediately.
        """
        if self._has_standby:
            return False
        turn = self._turn
        self._has_standby = True
        in_time = self._many.wait(LATE_SECONDS)
        self._has_standby = False
        late = not in_time and turn == self._turn
        if self._queue and self._queue[0].is_large:  # a third claim would find its candidates locked
            return self._has_room()
        return bool(self._queue) and (
            late or len(self._queue) >= POSTGRES_BACKLOG_THRESHOLD or self._working == 0
        )


def _cause_of(loss: Exception) -> Exception:
    """Return the error to report for a lost connection.

    Tessera itself closes a connection whose server has become read-only. In that case, return the server's
    "read-only transaction" error. Otherwise return `loss`.
    """
    return loss.__cause__ if isinstance(loss.__cause__, psycopg.errors.ReadOnlySqlTransaction) else loss


def _fail(job: Job, error: Exception) -> None:
    job.outcome = translate_error(error)
    level = logging.ERROR if type(job.outcome) is TesseraError else logging.WARNING
    log.log(level, "operation %s failed", name_of(job.verb), exc_info=error)


class Runner:
    """Runs queued write operations (jobs) in a shared transaction, or one by one if that fails.

    Every job ends with a result or an error.
    """

    def __init__(self, database: Database) -> None:
        self._database = database
        self._writer = Writer(database)
        self._connect_error: Unavailable | None = None  # the error from the last connection attempt
        self.close = self._writer.close

    @property
    def is_connected(self) -> bool:
        """True if there is a connection that is not known to be closed."""
        pipeline = self._writer.pipeline
        return pipeline is not None and not pipeline.connection.closed

    def try_connect(self) -> bool:
        """Connect if necessary. Return True on success."""
        try:
            self._writer.connect()
        except TesseraError as failure:
            log.warning("could not open another connection: %s", failure)
        return self.is_connected

    def blocked_claims(self, jobs: list[Job]) -> list[Job]:
        """Return the claim requests in `jobs` that got no task but may succeed if retried.

        A retry can help only if the last transaction skipped tasks that were locked by others.
        """
        empty = self._database.hints.empty_results
        return [job for job in jobs if isinstance(job.outcome, empty)] if self._writer.passed_over else []

    def run(self, jobs: list[Job]) -> None:
        """Run queued operations and set each job's outcome. Returns once the outcomes are durable."""
        self._writer.passed_over = False
        left = jobs
        if len(jobs) > 1:
            try:
                self._writer.run(jobs)
                self._connect_error = None
                left = [job for job in jobs if job.outcome is AGAIN]
            except UnknownOutcome as unknown:
                left = []
                for job in jobs:
                    job.outcome = unknown
            except Exception:
                log.debug("a shared transaction was rolled back", exc_info=True)
                for job in jobs:
                    job.outcome = None
        for job in left:
            self._run_alone(job)

    def run_optimistically(self, job: Job) -> bool:
        """Try a job on cached rows, in its caller's thread. Return False if it must be run again."""
        try:
            return self._writer.run([job], in_caller=True)
        except (Lost, LostRace):
            return False
        except UnknownOutcome as unknown:
            job.outcome = unknown
        except psycopg.Error as error:
            _fail(job, error)
        return True

    def _run_alone(self, job: Job) -> None:
        """Run one job in its own transaction, retrying after a write conflict or a lost connection."""
        overdue_processed = job.overdue_processed if job.outcome is AGAIN else 0
        runtime = self._database.runtime
        if job.until is None:
            job.until = runtime.elapsed_us() + DATABASE_WAIT_SECONDS_MAX * SECOND_US
        if self._connect_error is not None and runtime.elapsed_us() >= job.until:
            job.outcome = self._connect_error
            return
        races = losses = 0
        while True:
            try:
                job.outcome = AGAIN
                while job.outcome is AGAIN:
                    job.overdue_processed = overdue_processed
                    self._writer.run([job])
                    # Only consecutive failures count, however many transactions the operation needs.
                    overdue_processed, races, losses = job.overdue_processed, 0, 0
                    job.until = runtime.elapsed_us() + DATABASE_WAIT_SECONDS_MAX * SECOND_US
                self._connect_error = None
                return
            except LostRace as race:
                races += 1
                job.outcome = Unavailable(
                    "the operation kept conflicting with other writes; try again", definite=True
                )
                log.debug("an operation lost a race: %s", race)
                if races >= LOST_RACES_MAX:
                    return
            except UnknownOutcome as unknown:
                job.outcome = unknown
                return
            except (Lost, Unavailable) as failure:
                self._connect_error = failure if isinstance(failure, Unavailable) else None
                job.outcome = self._connect_error or translate_error(_cause_of(failure))
                losses += isinstance(failure, Lost)
                # The first lost connection is always retried, even after the deadline.
                first_loss = isinstance(failure, Lost) and losses == 1
                late = runtime.elapsed_us() >= job.until and not first_loss
                if late or self._database.closing.wait(_PAUSE_SECONDS):
                    log.warning("operation %s failed: %s", name_of(job.verb), job.outcome)
                    return
            except TesseraError as rejection:
                job.outcome = rejection
                return
            except Exception as error:
                _fail(job, error)
                return
