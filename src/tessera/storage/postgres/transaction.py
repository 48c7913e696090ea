"""The `Transaction` implementation for PostgreSQL, which batches statements into round trips.

Writes never wait for a response: their results arrive with the next read or the commit. Reads are checked for
rows that the transaction has not locked. If there are any, the operation is rerun with those rows locked.

A write that needs a lock is held back, with all later ones, so that their locks can be taken together and in
order.

What to lock and prefetch comes from `storage/hints.py`, which also explains the fields of `hints` used here.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import Any, Final

from tessera.core.limits import CACHED_ROWS_MAX, OPTIMISTIC_PAUSE_TRANSACTIONS
from tessera.storage.hints import Kind, Lock, Read
from tessera.storage.postgres import database
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.locks.held import Bound, HeldLocks, MissingLocks, Unlocked
from tessera.storage.postgres.pipeline import PendingResult, Pipeline
from tessera.storage.postgres.prepared import Prepared, arrays_of
from tessera.storage.transactions import Pending, RemoteTransaction

# Send a pending write with this many rows early, so that the server can start on it.
ROWS_SENT_AHEAD: Final = 16


class PostgresTransaction(RemoteTransaction):
    """One operation's view of a PostgreSQL transaction.

    Writes are buffered until the next round trip. A write that changes no rows counts as a conflict and
    aborts the commit.

    Rows must be locked before they are used. If a read returns an unlocked row, the engine stops the
    operation before its first write, takes the lock and reruns the operation.
    """

    __slots__ = ("_writer", "now")

    now: int

    def __init__(self, writer: Batching, pending: Pending) -> None:
        super().__init__(pending)
        self._writer = writer
        self.renew(0)

    def renew(self, overdue_processed: int) -> None:
        """Prepare this transaction object for the next operation or retry.

        `overdue_processed` is how many expired leases and due retries that operation has processed so far.
        """
        self.now = self._writer.now
        self.overdue_processed = overdue_processed
        self.wrote = False

    def one(self, name: str, /, **params: object) -> Any:
        assert not self.wrote, f"read {name} after the first write"
        return self._writer.one(name, params)

    def all(self, name: str, /, **params: object) -> list[Any]:
        assert not self.wrote, f"read {name} after the first write"
        return self._writer.all(name, params)

    def write(self, name: str, /, **params: object) -> None:
        self._writer.missing.abort_if_any()
        self.wrote = True
        self._writer.write(name, params)

    def save_all(self, name: str, rows: Sequence[Any]) -> None:
        self._writer.missing.abort_if_any()
        self.wrote = True
        self._writer.save_all(name, rows)

    def save_any(self, name: str, rows: Sequence[Any]) -> None:
        self._writer.missing.abort_if_any()
        self.wrote = True
        self._writer.save_all(name, rows, must_change=False)

    def expect_none(self, name: str, /, **params: object) -> None:
        self._writer.missing.abort_if_any()
        self.wrote = True
        self._writer.expect_none(name, params)

    def count(self, queue: int, old_state: int | None, new_state: int | None, tasks: int = 1) -> None:
        self._writer.missing.abort_if_any()
        super().count(queue, old_state, new_state, tasks)

    def event(
        self,
        type_name: str,
        queue: int | None = None,
        task_id: str | None = None,
        worker: str | None = None,
        fencing_token: int | None = None,
        key_id: str | None = None,
        data: str | None = None,
    ) -> None:
        self._writer.missing.abort_if_any()
        super().event(type_name, queue, task_id, worker, fencing_token, key_id, data)

    def follow_up(self, step: Callable[[], Any], *, exclusive: bool) -> Any:
        writer = self._writer
        writer.missing.abort_if_any()
        if exclusive:
            return None
        # The operation cannot be rerun after its writes, so a missing lock ends only `step`.
        missing, writer.missing = writer.missing, MissingLocks(stop_early=True)
        wrote, self.wrote = self.wrote, False
        try:
            return step()
        except Unlocked:
            assert not self.wrote, "an operation must not read unlocked rows after its first write"
            return None
        finally:
            writer.missing = missing
            writer.seen.clear()  # as after any operation that has written
            self.wrote |= wrote

    def skip_overdue(self, queue: int) -> None:
        self._writer.missing.abort_if_any()
        super().skip_overdue(queue)

    def after_commit(self, callback: Callable[[], None]) -> None:
        self._writer.missing.abort_if_any()
        super().after_commit(callback)


class Batching:
    """A connection and the state of its open transaction: queued writes, cached reads and held locks."""

    def __init__(self, database: Database) -> None:
        self.database = database
        self.pipeline: Pipeline | None = None
        self.now = 0
        self.wrote = False
        self.invalidates_caches = False  # the commit must invalidate every node's cache
        self.passed_over = False  # a claim found only tasks that others have locked
        self.tasks: dict[str, Any] = {}  # for `LeasedTasks`; None if the new version is unknown
        # Optimistic transactions assume that the `checked_empty` queries find nothing. For each one that has
        # found rows, this counts down the transactions until that is assumed again.
        self.doubts: Counter[str] = Counter()
        self.locks = HeldLocks(database.prepared)
        self.held_back: list[Bound] = []  # writes that must follow the `wanted` locks
        self.wanted: set[Lock] = set()
        self.deferred: set[Lock] = set()  # become `wanted` with the first write
        self.follows_conflict = False  # an earlier transaction of these jobs lost a race
        self.notices: list[PendingResult] = []  # the results of `notifying_writes`
        self.missing = MissingLocks(stop_early=True)  # for the current run
        self.seen: dict[Read, list[Any]] = {}  # reads since the last write
        self.repeatable: list[Read] = []  # the reads since the last write that a rerun can prefetch
        self.likely: list[Read] = []  # to be sent along with the next query
        self.cache: dict[str, dict[tuple[object, ...], Any]] = {}

    def prepared(self, name: str) -> Prepared:
        """Return a prepared statement by name."""
        return self.database.prepared[name]

    def one(self, name: str, params: dict[str, object]) -> Any:
        """Run a query and return its only row, or None."""
        statement = self.database.prepared[name]
        if statement.until:
            return self._remembered(statement, params)
        rows = self._rows(statement, params)
        return rows[0] if rows else None

    def all(self, name: str, params: dict[str, object]) -> list[Any]:
        """Run a query and return all its rows."""
        return self._rows(self.database.prepared[name], params)

    def write(self, name: str, params: dict[str, object]) -> None:
        """Buffer a write statement for the next round trip.

        A statement that changes no rows counts as a write conflict and aborts the transaction.
        """
        statement = self.database.prepared[name]
        self._want_locks(name, [SimpleNamespace(**params)])
        if statement.as_rows:
            self._write_rows(statement, [tuple(params[param] for param in statement.params)])
            return
        self._queue_write(statement.checked, statement.bind(params))
        self._forget(name)

    def save_all(self, name: str, rows: Sequence[Any], *, must_change: bool = True) -> None:
        """Buffer a write for each of `rows`. If `must_change` is True, each write must change a row."""
        statement = self.database.prepared[name]
        is_leased = name in database.LEASING_WRITES
        if (is_leased or name == "save_task") and rows and hasattr(rows[0], "task_id"):
            self.tasks.update({row.task_id: row if is_leased else None for row in rows})
        self._want_locks(name, rows)
        if statement.as_rows:
            self._write_rows(statement, list(map(statement.values_of, rows)))
            return
        for row in rows:
            self._queue_write(statement.checked if must_change else statement, statement.values_of(row))
        self._forget(name)

    def expect_none(self, name: str, params: dict[str, object]) -> None:
        """If locks were deferred, buffer a check that aborts the transaction if a query finds a row."""
        if self.deferred:
            statement = self.database.prepared[name]
            self._want_locks(name, [])
            self._queue_write(statement.checked_empty, statement.bind(params))

    def enqueue(self, statement: Prepared, params: tuple[object, ...] = ()) -> PendingResult:
        """Queue a statement for the next round trip."""
        assert self.pipeline is not None
        if self.wanted:
            self.take_wanted_locks()
        return self.pipeline.enqueue(statement, params)

    def take_wanted_locks(self) -> None:
        """Take the locks that statements have asked for, and queue the writes that were held back.

        This costs a round trip only if a lock is out of order. Raises `LockBusy` if such a lock is not free.
        """
        assert self.pipeline is not None
        if not self.wanted:
            return
        self.locks.take(self.pipeline, self.wanted)
        self.wanted.clear()
        if self.locks.attempts:
            self.flush()
        for statement, values in self.held_back:
            self._queue_write(statement, values)
        self.held_back.clear()

    def _want_locks(self, name: str, rows: Sequence[Any]) -> None:
        if self.deferred:
            self.wanted |= self.deferred - self.locks.requested
        if name in self.database.hints.statement_locks:
            self.wanted |= self.database.hints.locks_of_rows(name, rows) - self.locks.requested
        if self.follows_conflict and (query := self.database.hints.tasks_of_writes.get(name)):
            tasks = self.enqueue_named(query, now=self.now)
            self.flush()
            self.wanted |= {Lock(Kind.TASKS, (row.value,)) for row in tasks.rows} - self.locks.requested

    def _queue_write(self, statement: Prepared, values: tuple[object, ...]) -> None:
        if self.wanted:
            self.held_back.append((statement, values))
        elif statement.name in self.database.hints.notifying_writes:
            self.notices.append(self.enqueue(statement, values))
        else:
            self.enqueue(statement, values)

    def _queue_read(self, read: Read) -> PendingResult:
        statement = self.prepared(read.name)
        hints = self.database.hints
        if read.name in hints.statement_locks:
            params = dict(zip(statement.params, read.values, strict=True))
            self._want_locks(read.name, [SimpleNamespace(**params)])
        queued = self.enqueue(statement, read.values)
        if read.name in hints.takes_free_locks:
            self.locks.note(hints.takes_free_locks[read.name])
        else:
            self._repeat_in_rerun(statement, read)
        return queued

    def _repeat_in_rerun(self, statement: Prepared, read: Read) -> None:
        if statement.reads_server_now or "now" not in statement.params:  # a rerun has a later time
            self.repeatable.append(read)

    def enqueue_named(self, name: str, /, **params: object) -> PendingResult:
        """Queue a statement by name."""
        statement = self.database.prepared[name]
        return self.enqueue(statement, statement.bind(params))

    def enqueue_rows(self, statement: Prepared, rows: Sequence[tuple[object, ...]]) -> None:
        """Queue a multi-row statement."""
        if len(rows) == 1:
            self._queue_write(statement.single, rows[0])
        else:
            self._queue_write(statement, arrays_of(rows))

    def flush(self) -> None:
        """Send the queued statements and wait for their results."""
        assert self.pipeline is not None
        self.pipeline.flush()
        self.locks.confirm()

    def _write_rows(self, statement: Prepared, rows: list[tuple[object, ...]]) -> None:
        assert self.pipeline is not None
        self.enqueue_rows(statement, rows)  # the statement fails unless it changes every row
        if not self.wanted and (not self.wrote or len(rows) >= ROWS_SENT_AHEAD):
            self.pipeline.send()  # the server works while the rest is encoded
        self._forget(statement.name)

    def _rows(self, statement: Prepared, params: dict[str, object]) -> list[Any]:
        """Return a query's rows, cached until the next write or lock."""
        hints = self.database.hints
        key = Read(statement.name, statement.bind(params))
        if statement.lock or statement.name in hints.operation_locks:
            self._require_locks(statement, params)
        rows = self.seen.get(key)
        if rows is None:
            queued = self._queue_read(key)
            likely, self.likely = self.likely, []
            self.cache_fetched(self.fetch([read for read in likely if read != key]))
            rows = queued.rows
            self.cache_read(key, rows)
        if statement.name in hints.skip_checks and rows[0].value > 0:
            self.passed_over = True
        if rows and statement.name in hints.checked_empty:
            self.doubts[statement.name] = OPTIMISTIC_PAUSE_TRANSACTIONS
        if rows and isinstance(rows[0], hints.locked_rows):
            self._check(statement.name, rows)
        if rows and statement.name == database.LEASED_TASK_QUERY:
            self.tasks[rows[0].task_id] = rows[0]
        return rows

    def fetch(self, reads: Sequence[Read]) -> dict[Read, PendingResult]:
        """Send `reads` after the queued statements, and wait for their results."""
        clock = self.database.clock
        needs_time = any(self.prepared(read.name).reads_server_now for read in reads)
        if needs_time:
            self.enqueue_named("set_server_now", scripted=clock.scripted(), not_before=clock.last)
        results = {read: self._queue_read(read) for read in dict.fromkeys(reads)}
        if needs_time:
            self.enqueue_named("clear_server_now")
        self.flush()
        return results

    def cache_fetched(self, results: dict[Read, PendingResult]) -> None:
        """Cache the results of `fetch`. Those that used the server's time count as read at `now`."""
        for (name, values), result in results.items():
            if result.statement.reads_server_now:
                params = dict(zip(result.statement.params, values, strict=True))
                self.cache_read(self.read(name, **params | {"now": self.now}), result.rows)
            else:
                self.cache_read(Read(name, values), result.rows)

    def cache_read(self, read: Read, rows: list[Any]) -> None:
        """Cache `rows` as the result of the query `read`, until the next write or lock.

        Results that can be derived from `rows` are cached too. For example, rows of ready tasks include the
        tasks' inputs, which saves a separate query.
        """
        self.seen[read] = rows
        if rows and (implied := self.database.hints.implied_reads.get(type(rows[0]))) is not None:
            self.seen.update(implied(rows))
        if rows and (following := self.database.hints.next_reads.get(type(rows[0]))) is not None:
            self.likely += following(rows)

    def _remembered(self, statement: Prepared, params: dict[str, object]) -> Any:
        """Return the row of a query that rarely changes, from a cache that outlives the transaction."""
        rows = self.cache.setdefault(statement.name, {})
        key = statement.bind(params)
        row = rows.get(key)
        if row is None:
            queued = self.enqueue(statement, key)
            self.flush()
            row = queued.rows[0] if queued.rows else None
            if len(rows) >= CACHED_ROWS_MAX:
                rows.clear()
            if row is not None:
                rows[key] = row
        return row

    def _forget(self, name: str) -> None:
        """Record that the write `name` was queued, and drop the cached reads that it may have changed."""
        self.wrote = True
        self.seen.clear()
        self.repeatable.clear()
        self.likely.clear()
        for forgotten in self.database.forgets.get(name, ()):
            self.cache.pop(forgotten, None)
            self.invalidates_caches = True  # the commit invalidates other connections' caches too

    def _require_locks(self, statement: Prepared, params: dict[str, object]) -> None:
        """Request a rerun of the operation unless it holds the locks that a query needs."""
        if statement.lock:
            needed = {Lock(Kind.ROWS, (statement.name, *statement.lock.bind(params)))}
        else:
            needed = set(self.database.hints.operation_locks[statement.name](SimpleNamespace(**params)))
        if missing := needed - self.locks.requested:
            self._repeat_in_rerun(statement, Read(statement.name, statement.bind(params)))
            self.missing.add(missing)

    def _check(self, name: str, rows: Sequence[Any]) -> None:
        """Request a rerun of the operation if it is unsafe to use the task `rows` from the query `name`.

        There are two cases:

        - A task is not locked, so it could change. The rerun locks it first.
        - A task's last update is later than the transaction's timestamp. The rerun gets a later timestamp, so
          that time does not run backwards for the task.
        """
        if name in self.database.hints.skip_locked:
            self.locks.tasks.update(row.serial for row in rows)
        unlocked = [Lock(Kind.TASKS, (row.serial,)) for row in rows if row.serial not in self.locks.tasks]
        changed = max(getattr(row, "updated_at", 0) for row in rows)
        if unlocked or changed > self.now:
            self.missing.add(unlocked, changed if changed > self.now else 0)

    def read(self, name: str, /, **params: object) -> Read:
        """Describe the query `name` with these `params` as a `Read`, without running it."""
        return Read(name, self.prepared(name).bind(params))

    def recall(self, name: str, /, **params: object) -> Any:
        """Return the row cached for the named statement and these parameters, or None."""
        if name == database.LEASED_TASK_QUERY:
            return self.database.leased.get(params["task_id"])
        return self.cache.get(name, {}).get(self.prepared(name).bind(params))
