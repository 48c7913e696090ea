"""Batches a transaction's statements into round trips.

Writes never wait for a response: their results arrive with the next read or the commit. Reads are checked for
rows that the transaction has not locked. If there are any, the operation is rerun with those rows locked.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from tessera.core.limits import CACHED_ROWS_MAX, ROWS_SENT_AHEAD
from tessera.storage.hints import Read
from tessera.storage.postgres import leased_tasks
from tessera.storage.postgres.array_parameters import arrays_of
from tessera.storage.postgres.connection import Prepared
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.missing_locks import LockKey, MissingLocks
from tessera.storage.postgres.statements import PendingResult, Pipeline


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
        self.locked: set[int] = set()  # serials of the locked tasks
        self.locks: set[LockKey] = set()  # other locks, by statement and parameters
        self.missing = MissingLocks(stop_early=True)  # for the current run
        self.seen: dict[Read, list[Any]] = {}  # reads since the last write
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
        if statement.as_rows:
            self._write_rows(statement, [tuple(params[param] for param in statement.params)])
            return
        self.enqueue(statement.checked, statement.bind(params))
        self._forget(name)

    def save_all(self, name: str, rows: Sequence[Any], *, must_change: bool = True) -> None:
        """Buffer a write for each of `rows`. If `must_change` is True, each write must change a row."""
        statement = self.database.prepared[name]
        is_leased = name in leased_tasks.LEASING
        if (is_leased or name == "save_task") and rows and hasattr(rows[0], "task_id"):
            self.tasks.update({row.task_id: row if is_leased else None for row in rows})
        if statement.as_rows:
            self._write_rows(statement, list(map(statement.values_of, rows)))
            return
        for row in rows:
            self.enqueue(statement.checked if must_change else statement, statement.values_of(row))
        self._forget(name)

    def enqueue(self, statement: Prepared, params: tuple[object, ...] = ()) -> PendingResult:
        """Queue a statement for the next round trip."""
        assert self.pipeline is not None
        return self.pipeline.enqueue(statement, params)

    def enqueue_named(self, name: str, /, **params: object) -> PendingResult:
        """Queue a statement by name."""
        statement = self.database.prepared[name]
        return self.enqueue(statement, statement.bind(params))

    def enqueue_rows(self, statement: Prepared, rows: Sequence[tuple[object, ...]]) -> None:
        """Queue a multi-row statement."""
        if len(rows) == 1:
            self.enqueue(statement.single, rows[0])
        else:
            self.enqueue(statement, arrays_of(rows))

    def flush(self) -> None:
        """Send the queued statements and wait for their results."""
        assert self.pipeline is not None
        self.pipeline.flush()

    def _write_rows(self, statement: Prepared, rows: list[tuple[object, ...]]) -> None:
        assert self.pipeline is not None
        self.enqueue_rows(statement, rows)  # the statement fails unless it changes every row
        if not self.wrote or len(rows) >= ROWS_SENT_AHEAD:  # the server works while the rest is encoded
            self.pipeline.send()
        self._forget(statement.name)

    def _rows(self, statement: Prepared, params: dict[str, object]) -> list[Any]:
        """Return a query's rows, cached until the next write or lock."""
        hints = self.database.hints
        key = Read(statement.name, statement.bind(params))
        rows = self.seen.get(key)
        if rows is None:
            self._require_lock(statement, params)
            queued = self.enqueue(statement, key.values)
            self.flush()
            rows = queued.rows
            self.cache_read(key, rows)
            self.passed_over = self.passed_over or (statement.name in hints.skip_checks and rows[0].value > 0)
        if rows and isinstance(rows[0], hints.locked_rows):
            self._check(statement.name, rows)
        if rows and statement.name == leased_tasks.QUERY:
            self.tasks[rows[0].task_id] = rows[0]
        return rows

    def prefetch(self, reads: Sequence[Read]) -> None:
        """Send `reads` after the queued statements, and cache their results."""
        queued = {read: self.enqueue(self.prepared(read.name), read.values) for read in dict.fromkeys(reads)}
        self.flush()
        for read, result in queued.items():
            self.cache_read(read, result.rows)

    def cache_read(self, read: Read, rows: list[Any]) -> None:
        """Cache `rows` as the result of the query `read`, until the next write or lock.

        Results that can be derived from `rows` are cached too. For example, rows of ready tasks include the
        tasks' inputs, which saves a separate query.
        """
        self.seen[read] = rows
        if rows and (implied := self.database.hints.implied_reads.get(type(rows[0]))) is not None:
            self.seen.update(implied(rows))

    def _remembered(self, statement: Prepared, params: dict[str, object]) -> Any:
        rows = self.cache.setdefault(statement.name, {})
        key = statement.bind(params)
        found = rows.get(key)
        if found is None:
            queued = self.enqueue(statement, key)
            self.flush()
            found = queued.rows[0] if queued.rows else None
            if len(rows) >= CACHED_ROWS_MAX:
                rows.clear()
            if found is not None:
                rows[key] = found
        return found

    def _forget(self, name: str) -> None:
        self.wrote = True
        self.seen.clear()
        for forgotten in self.database.forgets.get(name, ()):
            self.cache.pop(forgotten, None)
            self.invalidates_caches = True  # the commit invalidates other connections' caches too

    def _require_lock(self, statement: Prepared, params: dict[str, object]) -> None:
        if statement.lock is None:
            return
        bound = statement.lock.bind(params)
        if (statement.name, bound) not in self.locks:
            self.missing.add_statement((statement.name, bound), statement.lock)

    def _check(self, name: str, rows: Sequence[Any]) -> None:
        """Request a rerun of the operation if it is unsafe to use the task `rows` from the query `name`.

        There are two cases:

        - A task is not locked, so it could change. The rerun locks it first.
        - A task's last update is later than the transaction's timestamp. The rerun gets a later timestamp, so
          that time does not run backwards for the task.
        """
        if name in self.database.hints.skip_locked:
            self.locked.update(row.serial for row in rows)
        unlocked = [row.serial for row in rows if row.serial not in self.locked]
        changed = max(getattr(row, "updated_at", 0) for row in rows)
        if unlocked or changed > self.now:
            self.missing.add_tasks(unlocked, changed if changed > self.now else 0)

    def read(self, name: str, /, **params: object) -> Read:
        """Describe the query `name` with these `params` as a `Read`, without running it."""
        return Read(name, self.prepared(name).bind(params))

    def recall(self, name: str, /, **params: object) -> Any:
        """Return the row cached for the named statement and these parameters, or None."""
        if name == leased_tasks.QUERY:
            return self.database.leased.get(params["task_id"])
        return self.cache.get(name, {}).get(self.prepared(name).bind(params))
