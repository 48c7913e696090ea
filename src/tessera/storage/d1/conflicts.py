"""Tracks the failed attempts of a D1 write, to tell ordinary write conflicts from lasting errors."""

from __future__ import annotations

from typing import Any

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import LOST_RACES_MAX
from tessera.storage.d1 import guards
from tessera.storage.d1.reads import Reads


class Conflicts:
    """Tracks a transaction's aborted attempts, to decide whether to keep retrying."""

    def __init__(self) -> None:
        self._reason = ""
        self._commits: set[int] = set()
        self._rows: list[list[Any]] | None = None
        self._rows_changed = False
        self._unexplained = 0  # consecutive attempts between which nothing was committed

    def add(self, reason: str, reads: Reads) -> None:
        """Record that an attempt to commit a write was aborted.

        `reason` names the commit-time check that failed. `reads` holds the rows that the attempt read.
        """
        rows = list(reads.used.values())
        self._rows_changed |= self._rows is not None and rows != self._rows
        is_unexplained = reason != guards.MARK and reads.commits == self._commits
        self._unexplained = self._unexplained + 1 if is_unexplained else 0
        self._reason = reason
        self._commits = reads.commits
        self._rows = rows

    @property
    def are_futile(self) -> bool:
        """True if the transaction keeps being aborted although no other writer is active."""
        return self._unexplained >= LOST_RACES_MAX

    def error(self) -> TesseraError:
        """Return the error to raise when the retries are abandoned. The aborted attempts changed nothing."""
        if self._reason == guards.MARK:
            detail = "writes are blocked while another process copies the store; try again"
            return Unavailable(detail, definite=True)
        if self._rows_changed and not self.are_futile:
            return Unavailable("the operation kept conflicting with other writes; try again", definite=True)
        detail = f"D1 rejected the write ({self._reason}) although the rows it read did not change"
        if not self.are_futile:  # other writers were active, so a change may have been undone each time
            return Unavailable(f"{detail}: try again, and run `tessera verify` if it persists", definite=True)
        error = TesseraError(f"{detail}: run `tessera verify`")
        error.definite = True
        return error
