"""Collects the locks that an operation turns out to need while it reads.

An operation may act only on rows that were locked before it started to read. If it reads any other row, that
run of the operation is discarded, the row is locked and the operation runs again.

The first run stops at the first unlocked row, because most operations need only one lock. If a rerun finds
more unlocked rows, it keeps reading to discover them all before it is discarded. This avoids one restart per
row.

Why: docs/decisions/postgres.md#operations-lock-the-rows-that-they-read
"""

from __future__ import annotations

from collections.abc import Iterable

from tessera.storage.lock_order import Lock


class Unlocked(Exception):
    """Raised when an operation reads rows that it has not locked. The engine locks them and reruns it."""


class MissingLocks:
    """The locks for rows that an operation read without having locked them.

    The engine takes these locks and then runs the operation again. An instance is truthy if such a rerun is
    needed.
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
