"""Collects the locks that an operation turns out to need while it reads.

An operation may act only on rows that were locked before it started to read. If it reads any other row, that
run of the operation is discarded, the row is locked and the operation runs again.

The first run stops at the first unlocked row, because most operations need only one lock. Later runs do all
their reading first, and the missing locks are then taken together. This avoids one restart per row.

Why: docs/decisions/postgres.md#operations-lock-the-rows-that-they-read
"""

from __future__ import annotations

from collections.abc import Iterable

from tessera.storage.postgres.connection import Prepared

LockKey = tuple[str, tuple[object, ...]]  # the reading statement's name and the lock's parameters


class Unlocked(Exception):
    """Raised to abort an operation that has read unlocked rows, so that it can run again with the locks."""


class MissingLocks:
    """The locks that one run of an operation turned out to need.

    An instance is truthy if the operation must be rerun. The engine takes these locks before the rerun.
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
        """Record that the operation must be rerun, with more tasks locked or with a later timestamp.

        Args:
            serials: The row numbers of the tasks to lock before the rerun.
            not_before: The earliest timestamp that the rerun may use, or 0 for no limit.
        """
        self.serials.update(serials)
        self.not_before = max(self.not_before, not_before)
        if self._stop_early:
            raise Unlocked

    def add_statement(self, key: LockKey, lock: Prepared) -> None:
        """Record that the running operation must be rerun once the SQL in `lock` has locked its rows."""
        self.statements[key] = lock
        if self._stop_early:
            raise Unlocked

    def abort_if_any(self) -> None:
        """Raise `Unlocked` if the running operation must be rerun, so that it stops before writing.

        A rerun is needed if the operation read a row without locking it, or read a row that was updated after
        the transaction's timestamp.
        """
        if self.serials or self.statements or self.not_before:
            raise Unlocked
