"""Decides when a connection checks that its cached plans still fit the sizes of the tables.

A plan that was made while a table had a few rows may scan that table. PostgreSQL keeps the plan until the
table is analyzed again, however much it grows. The statement `expire_plans` discards a session's plans once a
table has grown eightfold, but costs too much to run in every transaction.

Why: docs/decisions/postgres.md#plans-expire-as-tables-grow
"""

from __future__ import annotations

from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.storage.postgres.connection import Prepared

UNCHECKED_SECONDS_MAX: Final = 1  # for growth that other connections cause
UNCHECKED_ROWS_MAX: Final = 2_000  # for growth that this connection causes, even within one transaction


class PlanExpiry:
    """Tracks the time that has passed, and the rows that a connection has sent, since its last check."""

    def __init__(self, runtime: Runtime) -> None:
        self._elapsed_us = runtime.elapsed_us
        self._checked_us = self._elapsed_us()
        self._rows = 0
        self._in_transaction = False

    def is_due_before(self, statement: Prepared, params: tuple[object, ...]) -> bool:
        """Count a statement. Return True if a check must precede it, within its transaction."""
        if statement.name in ("begin", "begin_snapshot", "commit", "rollback"):
            self._in_transaction = statement.name.startswith("begin")
            return False
        if not self._in_transaction:
            return False
        rows = _rows_in(statement, params) if statement.takes_lists else 0
        now_us = self._elapsed_us()
        self._rows += rows
        is_recent = now_us - self._checked_us < UNCHECKED_SECONDS_MAX * SECOND_US
        if is_recent and self._rows < UNCHECKED_ROWS_MAX:
            return False
        self._checked_us = now_us
        self._rows = rows  # the check does not see what this statement writes
        return True


def _rows_in(statement: Prepared, params: tuple[object, ...]) -> int:
    """Estimate the length of a statement's lists. Commas within items only bring the next check forward."""
    commas = [each.count(",") for each in params if isinstance(each, str) and each.startswith(("{", "["))]
    if statement.as_rows:  # all its arrays have the same length
        return min(commas, default=0)
    return max(commas, default=0)
