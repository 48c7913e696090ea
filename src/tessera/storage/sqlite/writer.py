"""The single SQLite write connection and its transactions.

Several operations may share a commit. Events and per-queue task counters are buffered and written once, just
before the commit. An operation raises errors only before its first write, so a failed operation has nothing
to undo and needs no savepoint.

A commit does not sync the disk. The caller must wait for a sync (see `wal.py`) before it returns a result.

A *job* is a queued operation. *Overdue* work is expired leases and due retries. The writer caches each
queue's next deadline (its *alarm*), so that operations need not query for such work before then.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain
from typing import Any, Final

import apsw

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import BUSY_SECONDS_MAX, LOST_RACES_MAX, OVERDUE_ROUNDS_MAX
from tessera.core.loggers import logger
from tessera.core.runtime import Runtime
from tessera.core.states import STATES
from tessera.storage.disk_checks import Disk
from tessera.storage.jobs import AGAIN, Backlog, Job, name_of, run_grouped
from tessera.storage.port import CommitSummary, LostRace, Overdue, Verb
from tessera.storage.sqlite.connection import HELD, Busy, Remembered, connect, prepare, translate_error
from tessera.storage.sqlite.lasting_locks import LastingLocks, hold, release_locks, wal_position
from tessera.storage.sqlite.migrate import migrate, upgraded
from tessera.storage.sqlite.wal import AfterCommits, Wal
from tessera.storage.transactions import EVENT_FIELDS, Pending, PendingTransaction

log = logger("tessera.storage")
_EVENTS_PER_INSERT: Final = 16  # events per insert; the statement lookup costs a third as much as a row


class SqliteTransaction(PendingTransaction):
    """One operation's view of the open transaction."""

    __slots__ = ("_changes", "_prepared", "_writer", "now")

    now: int

    def __init__(self, writer: Writer) -> None:
        super().__init__(writer.pending)
        self._writer = writer
        self._prepared = writer.prepared
        self._changes = writer.connection.changes
        self.renew(0)

    def renew(self, overdue_processed: int) -> None:
        """Reset this transaction object before an operation starts or is rerun.

        `overdue_processed` counts the expired leases and due retries that were already handled for this
        operation.
        """
        self.now = self._writer.clock.instant()
        self.overdue_processed = overdue_processed
        self.wrote = False

    def one(self, name: str, /, **params: object) -> Any:
        assert not self.wrote, f"read {name} after the first write"
        return self._prepared[name].one(params)

    def all(self, name: str, /, **params: object) -> list[Any]:
        assert not self.wrote, f"read {name} after the first write"
        return self._prepared[name].all(params)

    def write(self, name: str, /, **params: object) -> None:
        self.wrote = True
        self._prepared[name].write(params)
        if self._changes() == 0:
            raise LostRace(name)

    def save(self, name: str, row: Any) -> None:
        self.wrote = True
        self._prepared[name].save(row)
        if self._changes() == 0:
            raise LostRace(name)

    def save_all(self, name: str, rows: Sequence[Any]) -> None:
        self.wrote = True
        if len(rows) == 1:
            self._prepared[name].save(rows[0])
            changed = self._changes()
        else:
            changed = self._prepared[name].save_all(rows)
        if changed != len(rows):
            raise LostRace(name)

    def save_any(self, name: str, rows: Sequence[Any]) -> None:
        self.wrote = True
        self._prepared[name].save_all(rows)

    def follow_up(self, step: Callable[[], Any], *, exclusive: bool) -> Any:
        wrote, self.wrote = self.wrote, False
        try:
            return step()
        finally:
            self.wrote |= wrote

    def alarm(self, queue: int, at: int) -> None:
        alarms = self._writer.alarms
        if at < alarms.get(queue, 0):
            alarms[queue] = at

    def quiet(self, queue: int) -> bool:
        return self.now < self._writer.alarms.get(queue, 0) or queue in self.passed_over

    def nothing_due_before(self, queue: int, at: int) -> None:
        self._writer.alarms[queue] = at


class Writer:
    """The write connection and the state of its open transaction. Not thread-safe."""

    def __init__(self, path: str, runtime: Runtime, *, on_loop: bool = False) -> None:
        self.runtime = runtime
        self.clock = Clock(runtime)
        try:
            self.connection, self.locks = _open(path, runtime)
            assert self.locks.index is not None
            self.disk = Disk(path, self.locks.index, runtime)
            self.wal = Wal(path, runtime)
            self._timeout_ms = 0 if on_loop else int(BUSY_SECONDS_MAX * 1_000)
            self._checkpoints: AfterCommits | None = None
            if on_loop:  # never block the loop; a thread runs the checkpoints
                self.connection.set_busy_timeout(0)
                self.connection.execute("pragma wal_autocheckpoint = 0")
            else:
                self._checkpoints = AfterCommits(self.connection, self.locks.checkpointing)
            cursor = self.connection.cursor()
            self.execute = cursor.execute
            self.execute_all = cursor.executemany
            self.prepared = prepare(self.connection, cursor, remember=True)
        except apsw.Error as error:
            raise translate_error(error) from error
        self._change_counts = self.prepared["change_counts"].text_for(*STATES, "queue")
        self._append_event = self.prepared["append_event"].text_for(*EVENT_FIELDS)
        further_row = f",({','.join('?' * len(EVENT_FIELDS))})"
        self._append_events = self._append_event + further_row * (_EVENTS_PER_INSERT - 1)
        self.pending = Pending()
        self.watch: Callable[[CommitSummary], None] | None = None
        self._foreign = False  # another process has written since the last notification
        self.alarms: dict[int, int] = {}  # queue -> nothing is due before this time; absent if unknown
        self.open = False
        self._seen = 0  # the last commit that an operation here may have seen
        self._own_version: int | None = None  # the file's data version after our last commit
        self._changes_before = 0
        self._transaction = SqliteTransaction(self)

    def begin(self) -> None:
        """Take the write lock, and clear the caches if another process has written.

        Raises `Busy` if another process holds the lock.
        """
        if self._checkpoints is not None:
            self._checkpoints.is_deferred = False
        self._begin(self._timeout_ms)

    def try_begin(self) -> bool:
        """Begin a transaction, or return False if it would have to wait for a lock or a disk sync.

        SQLite syncs during a checkpoint, and during the first write after the whole WAL was checkpointed.
        """
        assert self._checkpoints is not None
        position = wal_position(self.locks.header())
        if self._checkpoints.is_due or position.moved == position.frames:
            return False
        self._checkpoints.is_deferred = True
        try:
            self.connection.set_busy_timeout(0)
            self._begin(0)
        except Busy:
            return False
        finally:
            self.connection.set_busy_timeout(self._timeout_ms)
        return True

    def _begin(self, timeout_ms: int) -> None:
        reason = self.disk.write_problem()
        if reason is not None:
            raise Unavailable(reason, definite=True)
        if not self.locks.writing.take(self, timeout_ms):
            raise Busy(HELD, definite=True)
        try:
            self.execute("begin immediate")
            self.open = True
            self._changes_before = self.connection.total_changes()
            if self.connection.data_version() != self._own_version:
                self._seen = self.wal.commit()
                self._foreign = True
                self.forget()
                self.clock.advance_to(self.prepared["last_instant"].one({}).value or 0)
        except apsw.BusyError as error:
            self.locks.writing.leave(self)
            raise Busy(HELD, definite=True) from error
        except apsw.Error as error:
            self.rollback()
            log.warning("could not begin a transaction: %s", error)
            raise translate_error(error) from error

    def attempt(self, jobs: list[Job]) -> None:
        """Run the operations in `jobs` in the open transaction, and store each result or error on its job.

        If `job.outcome` is `AGAIN`, the job needs more than one transaction. The caller must commit and pass
        that job in again.
        """
        run_grouped(jobs, self._run_operation)

    def _run_operation(self, job: Job, verb: Verb, args: tuple[Any, ...]) -> Any:
        """Run an operation and return its result or error.

        An operation raises `Overdue` if it needs expired leases or due retries to be processed before it
        runs. This method processes them and reruns the operation. If that work exceeds one transaction, it
        returns `AGAIN`: commit, then call it again.
        """
        tx = self._transaction
        tx.passed_over.clear()
        backlog = job.backlog
        if backlog is not None:
            job.backlog = None
            tx.passed_over.update(backlog.passed_over)
        for _ in range(OVERDUE_ROUNDS_MAX):
            if backlog is None or not backlog.steps:
                tx.renew(job.overdue_processed)
                try:
                    return verb(tx, self.runtime, *args)
                except Overdue as overdue:
                    assert not tx.wrote, "an operation must not raise Overdue after its first write"
                    backlog = Backlog(overdue)
                except TesseraError as rejection:
                    assert not tx.wrote, "an operation must not raise an error after its first write"
                    return rejection
            tx.renew(job.overdue_processed)
            job.overdue_processed += backlog.steps.popleft()(tx, self.runtime)
        assert backlog is not None
        job.backlog = backlog
        backlog.passed_over = set(tx.passed_over)
        return AGAIN

    def commit(self) -> int:
        """Write the buffered counters and events, and commit. Return a commit number.

        The commit is not on disk yet. Before returning results to callers, wait for the sync with
        `Wal.wait_for_sync(number)`. If nothing was written, the number is that of the latest visible commit.
        """
        pending = self.pending
        if self.watch is not None and (pending.ready or pending.events or self._foreign):
            summary = pending.summary(self._queue_name, foreign=self._foreign)
            pending.after.append(partial(self.watch, summary))
            self._foreign = False
        wrote = self._flush()
        self.runtime.crash_point("commit.before")
        self.execute("commit")
        if wrote:
            self._seen = self.wal.commit()
        self._own_version = self.connection.data_version()  # if skipped, the commit counts as foreign
        self.open = False
        self.locks.writing.leave(self)
        pending.committed()
        self.runtime.crash_point("commit.written")
        return self._seen

    def run_callbacks(self) -> None:
        """Run the after-commit callbacks. They may start another operation, so call this last."""
        for call in self.pending.take_callbacks():
            call()

    def rollback(self) -> None:
        """Roll back the open transaction, and clear the caches because they may hold uncommitted data."""
        if self.connection.in_transaction:
            self.execute("rollback")
        self.open = False
        self.locks.writing.leave(self)
        self.pending.clear()
        self._foreign = True  # a spurious wake-up is better than a missed one
        self.forget()

    def forget(self) -> None:
        """Clear the cached rows, and the cached time of each queue's next lease expiry or due retry."""
        self.alarms.clear()
        for statement in self.prepared.values():
            if isinstance(statement, Remembered):
                statement.rows.clear()

    def close(self) -> None:
        """Sync and close the store's files."""
        self.wal.close()
        if self.disk.write_problem() is not None:
            self.connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        release_locks(self.locks, self.connection)

    def _queue_name(self, queue: int) -> str:
        return self.prepared["queue_numbered"].one({"queue": queue}).name

    def _flush(self) -> bool:
        """Write the buffered counts and events. Return True if the transaction changed anything."""
        events = self.pending.events
        if not events and self.connection.total_changes() == self._changes_before:
            return False
        for queue, changes in self.pending.counts.items():
            self.execute(self._change_counts, (*changes, queue))
        if len(events) == 1:
            self.execute(self._append_event, events[0])
        elif events:
            rest = len(events) - len(events) % _EVENTS_PER_INSERT
            for first in range(0, rest, _EVENTS_PER_INSERT):
                self.execute(
                    self._append_events, list(chain.from_iterable(events[first : first + _EVENTS_PER_INSERT]))
                )
            self.execute_all(self._append_event, events[rest:])
        else:  # events already record the timestamp
            self.prepared["set_meta"].write({"name": "last_instant", "value": self._transaction.now})
        return True


def run_alone(writer: Writer, job: Job) -> None:
    """Run one job in its own transaction, retrying after a write conflict.

    Any error becomes the job's outcome, so that one failing operation cannot affect others.
    """
    overdue_processed = job.overdue_processed if job.outcome is AGAIN else 0
    races = 0
    while races < LOST_RACES_MAX:
        try:
            job.outcome = AGAIN
            while job.outcome is AGAIN:
                job.overdue_processed = overdue_processed
                writer.begin()
                writer.attempt([job])
                job.number = writer.commit()
                overdue_processed = job.overdue_processed
                races = 0  # only consecutive failures count
        except LostRace:
            races += 1
            writer.rollback()
            job.outcome = Unavailable(
                "the operation kept conflicting with other writes; try again", definite=True
            )
        except TesseraError as rejection:
            writer.rollback()
            job.outcome = rejection
            return
        except Exception as error:
            writer.rollback()
            job.outcome = upgraded(writer.connection) or translate_error(error)
            name = name_of(job.verb)
            if type(job.outcome) is TesseraError:
                log.exception("operation %s failed", name)
            else:  # no traceback: this error may repeat for every operation, and the disk may be full
                log.warning("operation %s failed: %s", name, job.outcome)
            return
        else:
            return


class Clock:
    """A thread-safe wall clock that never goes backwards.

    If the system time steps back, this clock keeps advancing from its last value. An expired lease therefore
    never becomes valid again.

    Why: docs/decisions/sqlite.md#the-clock-never-runs-backwards
    """

    def __init__(self, runtime: Runtime) -> None:
        self._now_us = runtime.now_us
        self._elapsed_us = runtime.elapsed_us
        self._lock = threading.Lock()
        self._last = 0
        self._last_elapsed = runtime.elapsed_us()

    def instant(self) -> int:
        """Return the current time in microseconds since the Unix epoch."""
        with self._lock:
            elapsed = self._elapsed_us()
            now = self._now_us()
            least = self._last + elapsed - self._last_elapsed
            if now < least:
                now = least
            self._last = now
            self._last_elapsed = elapsed
            return now

    def advance_to(self, instant: int) -> None:
        """Advance the clock to at least `instant`, a time stored by an earlier run or another process."""
        with self._lock:
            elapsed = self._elapsed_us()
            self._last = max(instant, self._last + elapsed - self._last_elapsed)
            self._last_elapsed = elapsed


def _open(path: str, runtime: Runtime) -> tuple[apsw.Connection, LastingLocks]:
    """Take this process's file locks on the store, open a connection and upgrade the schema."""
    locks = hold(path, lambda: connect(path).close())
    connection = None
    try:
        connection = connect(path)
        connection.execute("select count(*) from sqlite_schema").fetchall()
        locks.join()
        locks.writing.take(connection, int(BUSY_SECONDS_MAX * 1_000))
        migrate(connection, runtime)
        locks.writing.leave(connection)
    except BaseException:
        release_locks(locks, connection)
        raise
    return connection, locks
