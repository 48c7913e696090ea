"""The locks that one transaction holds, and how it gets those that it lacks.

A transaction waits for a lock only if it is later in the order than all that the transaction holds, so waits
cannot form a cycle. It takes any other lock only if that is free. Otherwise it rolls back, and starts again
by waiting for all its locks in order. `hints.Kind` defines that order. A task is locked by its *serial*,
which is its row number.

Why: docs/decisions/postgres.md#locks-have-one-order
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any, Final

from tessera.core.canonical_json import json_text
from tessera.storage.hints import Kind, Lock, Locks
from tessera.storage.postgres.pipeline import PendingResult, Pipeline
from tessera.storage.postgres.prepared import Prepared, arrays_of

Bound = tuple[Prepared, tuple[object, ...]]
Keys = list[tuple[Any, ...]]
_STATEMENTS: Final = {
    Kind.QUEUE_SETTINGS: "lock_queue_settings",
    Kind.REQUEUES: "lock_requeues",
    Kind.CLAIM_KEYS: "lock_claim_keys",
    Kind.SHARED_RULES: "lock_shared_rules",
    Kind.SHARED_LIMITS: "lock_shared_limits",
    Kind.BUDGET_FLAGS: "lock_budget_flags",
    Kind.BUDGET_NAMES: "lock_budget_names",
    Kind.BUDGETS: "lock_budgets",
    Kind.QUEUE_USAGE: "lock_queue_usage",
    Kind.GROUPS: "lock_groups",
    Kind.RESOURCE_USAGE: "lock_resource_usage",
    Kind.PERMITS: "lock_permits",
}
# The statements of these kinds must count all of a transaction's names, to stay within the lock table.
_COUNTED: Final = (Kind.SHARED_LIMITS, Kind.BUDGET_NAMES, Kind.PERMITS)
_NO_TASKS: Final = Locks()


class LockBusy(Exception):
    """Another transaction holds a lock that this one may not wait for, so this one must start again."""


class HeldLocks:
    """The locks of a transaction.

    Attributes:
        requested: The locks that it has asked for by key.
        tasks: The serials of all tasks that it has locked.
        attempts: The unconfirmed statements that take locks out of order.
    """

    def __init__(self, prepared: Mapping[str, Prepared]) -> None:
        self._prepared = prepared
        self.clear()

    def clear(self) -> None:
        """Forget the locks of a transaction that has ended."""
        self.requested: set[Lock] = set()
        self.tasks: set[int] = set()
        self.attempts: list[PendingResult] = []
        self._last = 0  # the last kind that is held
        self._found_tasks: list[PendingResult] = []

    def note(self, kind: Kind) -> None:
        """Record that the transaction holds a lock of this kind."""
        self._last = max(self._last, kind)

    def take(self, pipeline: Pipeline, wanted: Collection[Lock], named: Locks = _NO_TASKS) -> None:
        """Queue the statements that take locks. Call `confirm` after their round trip.

        At the start of a transaction, `named` adds the tasks that are known only by their ids.
        """
        by_kind: dict[Kind, Keys] = defaultdict(list)
        if named.tasks:
            by_kind[Kind.TASKS] = []
        for lock in wanted:
            by_kind[lock.kind].append(lock.key)
        self.requested.update(wanted)
        for kind in sorted(by_kind):
            for statement, values in self._statements(kind, by_kind[kind], named):
                if kind <= self._last:
                    self.attempts.append(pipeline.enqueue(statement.attempt, values))
                elif kind is Kind.TASKS:
                    self._found_tasks.append(pipeline.enqueue(statement, values))
                else:
                    pipeline.enqueue(statement, values)
            self.note(kind)
        self.tasks.update(serial for (serial,) in by_kind[Kind.TASKS])

    def confirm(self) -> None:
        """Read the results of the locking statements. Raises `LockBusy` if an attempt has failed."""
        while self._found_tasks:
            self.tasks.update(row.value for row in self._found_tasks.pop().rows)
        while self.attempts:
            if not self.attempts.pop().only().value:
                raise LockBusy

    def _statements(self, kind: Kind, keys: Keys, named: Locks) -> Iterator[Bound]:
        if kind is Kind.TASKS:
            yield self._task_statement(keys, named)
        elif kind is Kind.ROWS:
            for key in sorted(keys, key=str):
                statement = self._prepared[key[0]].lock
                assert statement is not None
                yield statement, key[1:]
        else:
            if kind in _COUNTED:
                keys = [lock.key for lock in self.requested if lock.kind is kind]
            yield self._bound(_STATEMENTS[kind], keys=json_text(keys))

    def _task_statement(self, keys: Keys, named: Locks) -> Bound:
        rows = [(task_id, task_id in named.ending) for task_id in named.tasks]
        task_ids, ending = arrays_of(rows or [(None, None)])
        params = dict(task_ids=task_ids, ending=ending, serials=json_text([serial for (serial,) in keys]))
        if not (named.families or named.ancestors):
            return self._bound("lock_tasks", **params)
        families = json_text([*named.families])
        with_ancestors = json_text([*named.tasks] if named.ancestors else [])
        return self._bound("lock_relatives", families=families, with_ancestors=with_ancestors, **params)

    def _bound(self, name: str, **params: object) -> Bound:
        statement = self._prepared[name]
        return statement, statement.bind(params)


class Unlocked(Exception):
    """Raised when an operation reads rows that it has not locked. The engine locks them and reruns it."""


class MissingLocks:
    """The locks for rows that an operation read without having locked them.

    The engine takes these locks and then runs the operation again. An instance is truthy if such a rerun is
    needed.

    An operation may act only on rows that were locked before it started to read. If it reads any other row,
    that run of the operation is discarded, the row is locked and the operation runs again.

    The first run stops at the first unlocked row, because most operations need only one lock. If a rerun
    finds more unlocked rows, it keeps reading to discover them all before it is discarded. This avoids one
    restart per row.

    Why: docs/decisions/postgres.md#operations-lock-the-rows-that-they-read
    """

    __slots__ = ("_stop_early", "locks", "not_before")

    def __init__(self, *, stop_early: bool) -> None:
        self._stop_early = stop_early
        self.locks: set[Lock] = set()
        self.not_before = 0  # the latest change to a row, if it is later than the transaction's clock

    def __bool__(self) -> bool:
        return bool(self.locks or self.not_before)

    def add(self, locks: Iterable[Lock], not_before: int = 0) -> None:
        """Request a rerun of the current operation, with more locks or with a later clock.

        Args:
            locks: The locks to take first.
            not_before: The earliest timestamp that the rerun may use, or 0 for any.
        """
        self.locks.update(locks)
        self.not_before = max(self.not_before, not_before)
        if self._stop_early:
            raise Unlocked

    def abort_if_any(self) -> None:
        """Raise `Unlocked` if the current operation must be rerun. Call this before each write.

        A rerun is needed if the operation read a row without locking it, or read a row that was updated after
        the transaction's timestamp.
        """
        if self.locks or self.not_before:
            raise Unlocked
