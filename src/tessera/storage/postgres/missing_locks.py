"""Collects the locks that an operation turns out to need while it reads.

An operation may act only on rows that were locked before it started to read. If it reads any other row, that
run of the operation is discarded, the row is locked and the operation runs again.

The first run stops at the first unlocked row, because most operations need only one lock. To avoid restarting
once per row, later runs keep reading until the operation tries to write, return or raise. All the missing
locks are then taken together.

Why: docs/decisions/postgres.md#operations-lock-the-rows-that-they-read
"""

from __future__ import annotations

from collections.abc import Iterable

from tessera.storage.postgres.connection import Prepared

LockKey = tuple[str, tuple[object, ...]]  # the reading statement's name and the lock's parameters


class Unlocked(Exception):
    """Raised to abort an operation that has read unlocked rows, so that it can run again with the locks."""


class MissingLocks:
    """The locks that an operation needed but did not hold.

    An instance is truthy if it holds anything. The engine then takes the locks and reruns the operation.
    """

    __slots__ = ("_stop_early", "not_before", "serials", "statements")

    def __init__(self, *, stop_early: bool) -> None:
        self._stop_early = stop_early
        self.serials: set[int] = set()
        self.statements: dict[LockKey, Prepared] = {}
        self.not_before = 0  # the latest change to a row, if it is later than the transaction's clock

    def __bool__(self) -> bool:
        return bool(self.serials or self.statements or self.not_before)

    def add_tasks(self, serials: Iterable[int], not_before: int) -> None:
        """Record that the operation read tasks that were unlocked or too new, so it must be rerun.

        Args:
            serials: The row numbers of the tasks to lock before the rerun.
            not_before: The earliest timestamp that the rerun may use, or 0 for no limit.
        """
        self.serials.update(serials)
        self.not_before = max(self.not_before, not_before)
        if self._stop_early:
            raise Unlocked

    def add_statement(self, key: LockKey, lock: Prepared) -> None:
        """Record that the operation still needs `lock`, a locking statement from `locks_postgres.sql`."""
        self.statements[key] = lock
        if self._stop_early:
            raise Unlocked

    def abort_if_any(self) -> None:
        """Raise `Unlocked` if the operation read a row that is unlocked or newer than the transaction."""
        if self.serials or self.statements or self.not_before:
            raise Unlocked
