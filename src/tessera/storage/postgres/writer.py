"""Runs write transactions on one PostgreSQL connection.

A transaction first locks the tasks and other resources named in its requests. It reads the clock afterwards,
so that its timestamp follows any earlier change to them. If an operation needs other rows, the writer locks
those too and reruns the operation. If waiting for them could deadlock, it restarts the whole transaction.

Writes share the round trip of a later read or the commit. A write that changes no row has conflicted with
another transaction, and causes a rollback.

Task counts, events and a row that records the commit are sent with the commit, so that no shared row stays
locked for a round trip.

An *optimistic* transaction runs an operation on cached rows, so that it fits in one round trip. What the
operation assumed is sent along with its writes, and the server aborts the transaction if an assumption is
wrong. The writer then runs the operation again, with locks and real reads.

Why: docs/decisions/postgres.md#operations-lock-the-rows-that-they-read

Why: docs/decisions/postgres.md#enqueues-and-steps-take-one-round-trip
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

import psycopg
from msgspec.structs import replace
from psycopg.pq import TransactionStatus

from tessera.core.errors import TesseraError
from tessera.core.limits import (
    CLOSING_DISK_SECONDS_MAX,
    DATABASE_WAIT_SECONDS_MAX,
    IDLE_WRITE_SECONDS_MAX,
    NEVER_US,
    OPTIMISTIC_PAUSE_TRANSACTIONS,
    OVERDUE_ROUNDS_MAX,
    SECOND_US,
)
from tessera.core.loggers import get_logger
from tessera.core.states import READY, STATES
from tessera.storage.hints import Kind, Lock, Locks, Read
from tessera.storage.jobs import AGAIN, Backlog, Job, name_of, run_grouped
from tessera.storage.port import LostRace, Overdue
from tessera.storage.postgres import database
from tessera.storage.postgres.connection import Lost, UnknownOutcome, conflict_of, give_up_after, is_lost
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.locks.held import LockBusy, MissingLocks
from tessera.storage.postgres.notifications import EVERYTHING, encoded
from tessera.storage.postgres.pipeline import PendingResult, Pipeline
from tessera.storage.postgres.rows import Opening
from tessera.storage.postgres.transaction import Batching, PostgresTransaction
from tessera.storage.transactions import Pending, RemoteTransaction

RELOCKS_MAX: Final = 8  # reruns of an operation that read rows it had not locked
log = get_logger("tessera.storage")
_PAUSE_SECONDS = 0.2


class Writer(Batching):
    """A connection that runs write transactions. Not thread-safe."""

    def __init__(self, database: Database) -> None:
        super().__init__(database)
        self.runtime = database.runtime
        self.pending = Pending()
        self._name = ""  # identifies this connection in commit markers
        self._number = 0  # the number of the last commit marker
        self._generation = -1  # of the cached rows; the database's increases when they must be discarded
        self._marked = 0  # the number of the last marker that was committed
        self._pause = 0  # counts down; no transaction is optimistic until it is negative
        self._opening = Opening(
            now=0, last=0, generation=0, unseen=0
        )  # read at the start of the open transaction
        self._transaction = PostgresTransaction(self, self.pending)

    def run(self, jobs: list[Job], *, in_caller: bool = False) -> bool:
        """Run jobs in one transaction, set their outcomes, and return once the outcomes are durable.

        Raises `LostRace` after a write conflict and `Lost` after a lost connection. In both cases nothing was
        committed and the jobs can be retried. Raises `UnknownOutcome` if the commit may have succeeded.

        With `in_caller`, this runs in an application's thread, where a signal handler can raise anything at
        any point. Only cached rows are tried, and the result is False if they did not suffice.
        """
        try:
            if not self._run_optimistically(jobs):
                if in_caller:
                    return False
                self._run_with_locks(jobs)
        except BaseException as error:
            if in_caller and not isinstance(error, psycopg.Error):
                self._drop()  # the commit may have been sent, so this must not count as `Lost`
            if self._rollback():
                raise Lost from error
            if isinstance(error, psycopg.errors.LockNotAvailable) and self._terminate_stalled():
                raise LostRace("silence") from error
            if isinstance(error, psycopg.Error):
                raise conflict_of(error) from error
            raise
        with self.database.meter_lock:
            self.database.meter.batches.add(len(jobs))
        self.pending.run_callbacks()
        return True

    def connect(self) -> None:
        """Connect if necessary. Raises `Unavailable` on failure."""
        if self.pipeline is None:
            connection, session = self.database.connect()
            self.pipeline = Pipeline(connection, self.database.runtime)
            self._name = session.name
            self._number = 0
            self._marked = 0
            self._generation = -1
            self.cache.clear()

    def close(self) -> None:
        """Delete this connection's commit-tracking rows from the database, then close the connection."""
        pipeline, self.pipeline = self.pipeline, None
        if pipeline is not None:
            try:
                if self._number and not pipeline.connection.closed and not self.database.disk.is_waiting:
                    pipeline.connection.on_silence = give_up_after(CLOSING_DISK_SECONDS_MAX)
                    pipeline.run(self.prepared("remove_marks"), (self._name,))
            except psycopg.Error:
                log.debug("could not remove a commit marker", exc_info=True)
            pipeline.connection.close()

    def _run_optimistically(self, jobs: list[Job]) -> bool:
        """Try to run and commit the jobs in one round trip. Return False if nothing was committed."""
        database = self.database
        if not (self.pipeline and all(map(database.hints.is_optimistic, jobs))):
            return False
        # A commit that is sent to a stopped server has an unknown outcome, whereas a read simply fails.
        if self._pause >= 0 or not (
            self.pipeline.is_quiet and database.disk.expects_confirmation(self._opening)
        ):
            return False
        tx = OptimisticTransaction(self, self.pending, self._opening)
        if not tx.run(jobs):
            if self._rollback():
                raise Lost
            return False
        self.now = tx.now
        try:
            self._commit(self._generation)
        except (psycopg.errors.DivisionByZero, psycopg.errors.UniqueViolation):
            self._pause = OPTIMISTIC_PAUSE_TRANSACTIONS
            if self._rollback():
                raise Lost from None
            return False
        if tx.opening and tx.opening.rows:  # unless the response was lost
            database.clock.instant(tx.opening.only().value, seen=0)
        return True

    def _run_with_locks(self, jobs: list[Job]) -> None:
        self._pause -= 1
        self.doubts -= Counter(self.doubts.keys())  # count each down by one, and drop those that reach zero
        self._execute(jobs)
        if self._has_written() and not self.database.disk.expects_confirmation(self._opening):
            if self._rollback():
                raise Lost
            self.database.disk.confirm(self._require_pipeline(), self._seconds_left(jobs))
            self._execute(jobs)
        self._commit()

    def _execute(self, jobs: list[Job]) -> None:
        """Begin a transaction and run the jobs in it, without committing."""
        locks = self.database.hints.locks_of_jobs(self, jobs)
        deferred = self.database.hints.locks_to_defer(jobs)
        locks.others -= deferred
        processed = [job.overdue_processed for job in jobs]
        for _ in range(RELOCKS_MAX):
            self.deferred = deferred - locks.others
            self.follows_conflict = any(job.has_conflicted for job in jobs)
            try:
                self._begin(jobs, locks)
                must_wait = any(job.awaits_inbox for job in jobs)
                self.database.inbox.deliver(self._opening.inbox, must_wait=must_wait)
                run_grouped(jobs, self._run_operation)
                self.take_wanted_locks()
                return
            except LockBusy:
                locks.others |= self.locks.requested
            if self._rollback():
                raise Lost
            for job, count in zip(jobs, processed, strict=True):
                job.overdue_processed = count
                job.backlog = None
        raise LostRace("locks")

    def _has_written(self) -> bool:
        return self.wrote or bool(self.pending.events)

    def _require_pipeline(self) -> Pipeline:
        """Return the connection, or raise `OperationalError` if it was lost."""
        if self.pipeline is None:
            raise psycopg.OperationalError("the connection was lost")
        return self.pipeline

    def _begin(self, jobs: list[Job], locks: Locks) -> None:
        """Begin a transaction, take the jobs' locks, read the clock and prefetch, all in one round trip."""
        self.connect()
        self.enqueue(self.prepared("begin"))
        self.locks.take(self._require_pipeline(), locks.others, locks)
        if locks.tasks:  # the server works while the reads are planned
            self._require_pipeline().send()
        self._read_clock(list(self.database.hints.reads_of_jobs(self, jobs)))

    def _seconds_left(self, jobs: list[Job]) -> float:
        """Return the seconds until the earliest of the jobs' deadlines."""
        now = self.runtime.elapsed_us()
        until = min((job.until for job in jobs if job.until is not None), default=now)
        return max(0, until - now) / SECOND_US

    def _relock(self, missing: MissingLocks) -> None:
        """Take the locks that an operation turned out to need, and repeat its reads, in one round trip.

        Waiting for a lock can take a while, so the transaction's timestamp is refreshed afterwards.
        """
        reads, self.repeatable = self.repeatable, []
        self.seen.clear()
        self.take_wanted_locks()
        self.locks.take(self._require_pipeline(), missing.locks - self.locks.requested)
        self._read_clock(reads, missing.not_before)

    def _read_clock(self, reads: Sequence[Read], not_before: int = 0) -> None:
        """Set the transaction's timestamp from the database's clock, and prefetch `reads`.

        Locking statements that are already queued run first, so the clock is read only once they hold.
        """
        queued = self.enqueue_named("opening", scripted=self.database.clock.scripted())
        fetched = self.fetch(reads)
        self._opening = opening = queued.only()
        self.now = self.database.clock.instant(opening.now, max(opening.last, not_before))
        self.cache_fetched(fetched)
        if opening.generation != self._generation:
            self._generation = opening.generation
            self.cache.clear()

    def _run_operation(self, job: Job, verb: Callable[..., Any], args: tuple[Any, ...]) -> Any:
        """Run an operation and return its result or error.

        An operation raises `Overdue` if it needs expired leases or due retries to be processed before it
        runs. This method processes them and reruns the operation. If that work exceeds one transaction, it
        returns `AGAIN`: commit, then call it again.
        """
        tx = self._transaction
        if self.wrote and not self.seen:  # an earlier operation's writes have discarded what was prefetched
            # For a group of jobs, `run_grouped` passes one argument: the list of their arguments.
            calls = [args] if args is job.args else args[0]
            if reads := list(self.database.hints.reads_of(self, job.verb, calls)):
                self.cache_fetched(self.fetch(reads))
        backlog, job.backlog = job.backlog, None
        tx.passed_over = set() if backlog is None else backlog.passed_over
        for _ in range(OVERDUE_ROUNDS_MAX):
            if backlog is None or not backlog.steps:
                try:
                    return self._locking(job, lambda: verb(tx, self.runtime, *args))
                except Overdue as overdue:
                    assert not tx.wrote, "an operation must not raise Overdue after its first write"
                    backlog = Backlog(overdue)
                except TesseraError as rejection:
                    assert not tx.wrote, "an operation must not raise an error after its first write"
                    return rejection
            job.overdue_processed += self._locking(job, partial(backlog.steps.popleft(), tx, self.runtime))
        assert backlog is not None
        job.backlog = backlog
        backlog.passed_over = tx.passed_over
        return AGAIN

    def _locking(self, job: Job, step: Callable[[], Any]) -> Any:
        """Call `step` and return its result. If it reads unlocked rows, lock them and call it again.

        Raises `LostRace` if concurrent writes keep changing which rows it needs.
        """
        tx = self._transaction
        for run in range(RELOCKS_MAX):
            tx.renew(job.overdue_processed)
            self.missing = missing = MissingLocks(stop_early=run == 0)
            try:
                outcome = step()
                if not missing:
                    return outcome
            except (psycopg.Error, LockBusy):
                raise
            except Exception:
                # Unlocked rows may be inconsistent with each other, so an error based on them is discarded.
                if not missing:
                    raise
            assert not tx.wrote, "an operation must not read unlocked rows after its first write"
            self._relock(missing)
        raise LostRace("locks")

    def _commit(self, generation: int | None = None) -> None:
        """Send the buffered writes and commit. Fail if the caches' `generation` is given and out of date."""
        if wrote := self._has_written():
            self._finish_writes(generation)
        self.runtime.crash_point("commit.before")
        self._end(wrote)
        self._marked = self._number if wrote else self._marked
        watch = self.database.watch
        if watch and self.database.is_pooled and any(notice.has_rows for notice in self.notices):
            self.pending.after.append(partial(watch, EVERYTHING))  # a pooler drops the notice
        self.pending.committed()
        if self.invalidates_caches:  # the next transaction must read the new generation
            self._pause = max(self._pause, 0)
        self.database.leased.update(self.tasks)
        self.runtime.crash_point("commit.written")
        self._clear()

    def _queue_name(self, queue: int) -> str:
        return self.one("queue_numbered", {"queue": queue}).name

    def _finish_writes(self, generation: int | None) -> None:
        """Queue the writes to the rows that all transactions share."""
        database = self.database
        events = self.pending.events
        tasks = sum(max(1, self.pending.counts[queue][READY]) for queue in self.pending.ready)
        summary = replace(self.pending.summary(self._queue_name), tasks=tasks)
        for queue, changes in sorted(self.pending.counts.items()):
            if any(changes):
                self.enqueue_named("change_counts", queue=queue, **dict(zip(STATES, changes, strict=True)))
        if self.invalidates_caches:
            self.enqueue(self.prepared("bump_generation"))
        self._number += 1
        self.enqueue_named(
            "leave_mark",
            writer=self._name,
            number=self._number,
            previous=self._marked,
            at=self.now,
            generation=generation,
            news=encoded(summary, database.node),
            channel=database.channel,
            events=len(events),
        )
        if events:
            self.enqueue_rows(self.prepared("append_event"), events)
        else:
            self.enqueue_named("keep_instant", at=self.now)
        if database.watch is not None:
            self.pending.after.append(partial(database.watch, summary))

    def _end(self, wrote: bool) -> None:
        """Commit, and wait until the transaction's result is durable.

        A transaction without writes may have to wait too, because the data that it read may not be on disk
        yet.
        """
        assert self.pipeline is not None
        disk = self.database.disk
        version = None if wrote else disk.query_version(self.pipeline)
        commit = self.enqueue(self.prepared("commit"))
        try:
            if version is not None:
                self.flush()
            if version is None or not disk.is_safe(version):
                since = self.runtime.elapsed_us()
                disk.make_durable(self.pipeline)
                with self.database.meter_lock:
                    self.database.meter.synced(self.runtime.elapsed_us() - since)
        except psycopg.Error as error:
            if commit.is_skipped or not wrote:
                raise
            # The commit may have succeeded, even if the server then refused the sync.
            lost = is_lost(self.pipeline.connection, error)
            self._drop()
            if not was_committed(self.database, self._name, self._number):
                if lost:
                    raise LostRace("commit") from error
                raise

    def _rollback(self) -> bool:
        """Roll back the open transaction. Return True if the connection was lost."""
        if self.invalidates_caches:  # they may hold uncommitted rows
            self.cache.clear()
        self._clear()
        pipeline = self.pipeline
        if pipeline is None:
            return False
        try:
            pipeline.forget()
            status = pipeline.connection.info.transaction_status
            if status not in (TransactionStatus.IDLE, TransactionStatus.UNKNOWN):
                pipeline.run(self.prepared("rollback"))
        except psycopg.Error as error:
            if not is_lost(pipeline.connection, error):
                log.warning("could not roll back a transaction", exc_info=True)
            self._drop()
            return True
        if pipeline.connection.closed:
            self._drop()
            return True
        return False

    def _terminate_stalled(self) -> bool:
        """Terminate the transactions of stalled processes. Return True if there were any.

        Service nodes do this periodically. Writers must do it too, because a store that is used only through
        the library has no service node.
        """
        assert self.pipeline is not None
        try:
            ended = self.pipeline.run(self.prepared("end_silent"), (IDLE_WRITE_SECONDS_MAX,)).only().value
        except psycopg.Error:
            self._drop()
            return False
        if ended:
            log.warning("terminated %d transactions of unresponsive processes", ended)
        return bool(ended)

    def _drop(self) -> None:
        pipeline, self.pipeline = self.pipeline, None
        if pipeline is not None:
            pipeline.connection.close()

    def _clear(self) -> None:
        for learned in (self.locks, self.seen, self.repeatable, self.likely, self.tasks):
            learned.clear()
        self.follows_conflict = False
        for unsent in (self.pending, self.deferred, self.wanted, self.held_back, self.notices):
            unsent.clear()
        self.invalidates_caches = self.wrote = False


def was_committed(database: Database, writer: str, number: int) -> bool:
    """Find out whether a transaction committed, after its connection was lost.

    Every transaction that writes also inserts a marker row, keyed by its connection's name (`writer`) and its
    sequence `number`. The check looks for that row, so it works even after a restart or failover. If the row
    is missing, the check inserts a placeholder that keeps the transaction from committing later.

    True means committed and on disk. False means that the transaction did not commit and never will. Raises
    `UnknownOutcome` if the database does not respond in time.

    Why: docs/decisions/postgres.md#unknown-commits-are-resolved
    """
    until = database.runtime.elapsed_us() + DATABASE_WAIT_SECONDS_MAX * SECOND_US
    find_mark = database.prepared["find_mark"]
    mark = find_mark.bind({"writer": writer, "number": number, "at": database.clock.last})
    while True:
        try:
            with database.borrow(DATABASE_WAIT_SECONDS_MAX) as pipeline:
                connection = pipeline.connection
                connection.warnings.clear()
                with database.disk.bounded(connection):
                    marker = pipeline.run(find_mark, mark).only().value
                if not connection.warnings:
                    return bool(marker >= 0)  # the placeholder is negative
        except (TesseraError, psycopg.Error) as error:
            log.info("could not check the outcome of a commit yet: %s", type(error).__name__)
        if database.closing.is_set() or database.runtime.elapsed_us() > until:
            detail = (
                "lost the database connection during a commit, so its outcome is unknown: retry the request"
            )
            raise UnknownOutcome(detail, definite=False)
        database.closing.wait(_PAUSE_SECONDS)


class NeedsDatabase(Exception):
    """The operation cannot run on cached rows alone."""


class OptimisticTransaction(RemoteTransaction):
    """A transaction that collects its assumptions and writes without waiting for the server.

    Attributes:
        now: A lower bound of the transaction's timestamp, which the server chooses.
        deadline: When the first lease or API key that was read expires.
        tasks: The tasks that must be unchanged, by serial.
        writes: Functions that queue the writes, and the checks of queries that must be empty.
        opening: The timestamp that the server chooses. None until the transaction has begun.
    """

    __slots__ = ("_assumed", "_hints", "_locks", "_writer", "deadline", "now", "opening", "tasks", "writes")

    now: int

    def __init__(self, writer: Batching, pending: Pending, assumed: Opening) -> None:
        super().__init__(pending)
        self._writer = writer
        self._hints = writer.database.hints
        self.now = writer.database.clock.last
        self.deadline = NEVER_US
        self.tasks: dict[int, Any] = {}
        self.writes: list[Callable[[], None]] = []
        self.opening: PendingResult | None = None
        self._assumed = assumed
        self._locks: set[Lock] = set()

    def run(self, jobs: list[Job]) -> bool:
        """Run the jobs and queue their writes.

        Return False if one needs the database, as every rejection does. The caller must then roll back.
        """
        runtime = self._writer.database.runtime
        first = jobs[0]
        self._locks = self._hints.locks_of_requests(jobs)
        try:
            if len(jobs) == 1 and (in_parts := self._hints.in_parts.get(name_of(first.verb))):
                # A job's last argument is its request.
                first.outcome = in_parts(partial(self._run_part, first), first.args[-1])
            else:
                run_grouped(jobs, lambda _, verb, args: verb(self, runtime, *args))
                if any(isinstance(job.outcome, Exception) for job in jobs):
                    return False
                self._queue_writes()
            self._writer.take_wanted_locks()
        except (NeedsDatabase, LockBusy, Overdue, TesseraError):
            return False
        return self.opening is not None

    def _run_part(self, job: Job, part: object) -> Any:
        """Run the job on a part of its request, which the server writes while the next one is validated."""
        result = job.verb(self, self._writer.database.runtime, *job.args[:-1], part)
        self._queue_writes()
        return result

    def _queue_writes(self) -> None:
        for write in self.writes:
            self.opening = self.opening or self._begin()
            write()
        self.writes.clear()

    def _begin(self) -> PendingResult:
        """Queue the start of the transaction, and the checks of its assumptions."""
        writer = self._writer
        writer.enqueue_named("begin")
        writer.wanted = {lock for lock in self._locks if lock.kind < Kind.TASKS}
        writer.take_wanted_locks()
        if self.tasks:
            check = writer.prepared("check_leases")
            writer.enqueue_rows(check, list(map(check.values_of, self.tasks.values())))
            writer.locks.note(Kind.TASKS)
        writer.wanted = self._locks - writer.locks.requested
        return writer.enqueue_named(
            "check_opening",
            scripted=writer.database.clock.scripted(),
            not_before=writer.database.clock.last,
            deadline=self.deadline,
            unseen=self._assumed.unseen,
        )

    def one(self, name: str, /, **params: object) -> Any:
        row = self._writer.recall(name, **params)
        if row is None:
            raise NeedsDatabase
        if name == database.LEASED_TASK_QUERY:
            self.tasks[row.serial] = row
        self.deadline = min(self.deadline, getattr(row, "expires_at", None) or NEVER_US)
        return row

    def all(self, name: str, /, **params: object) -> list[Any]:
        if name in self._hints.checked_empty and name not in self._writer.doubts:
            self.writes.append(partial(self._check_empty, name, params))
        elif name not in self._hints.assumed_empty:
            raise NeedsDatabase
        return []

    def _check_empty(self, name: str, params: dict[str, object]) -> None:
        statement = self._writer.prepared(name)
        self._writer.enqueue(statement.checked_empty, statement.bind(params))
        self._writer.wrote = True  # only the commit of a write checks that the caches are current

    def write(self, name: str, /, **params: object) -> None:
        raise NeedsDatabase

    def save_all(self, name: str, rows: Sequence[Any], *, must_change: bool = True) -> None:
        if name not in self._hints.optimistic_writes:
            raise NeedsDatabase
        self._locks |= self._hints.locks_of_rows(name, rows)
        self.writes.append(partial(self._writer.save_all, name, rows, must_change=must_change))

    def save_any(self, name: str, rows: Sequence[Any]) -> None:
        self.save_all(name, rows, must_change=False)
