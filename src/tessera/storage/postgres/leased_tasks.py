"""The leased tasks that this process has last seen, for `optimistic.py`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import astuple

from tessera.core.limits import CACHED_ROWS_MAX
from tessera.storage.postgres.connection import Prepared

LEASED_TASK_QUERY: Final = "task_named"  # the statement whose results are cached
LEASING_WRITES: Final = ("insert_lease", "extend_lease")  # the writes whose rows are the tasks' new versions


class LeasedTasks:
    """Committed task rows by id, shared by all connections. Any of them may be out of date."""

    def __init__(self, query: Prepared) -> None:
        self._query = query
        self._rows: dict[object, tuple[object, ...]] = {}

    def get(self, task_id: object) -> Any:
        """Return a task's row, or None."""
        columns = self._rows.get(task_id)
        return columns and self._query.make(columns)

    def update(self, committed: Mapping[str, Any]) -> None:
        """Remember the rows that have a lease, and forget the other tasks."""
        if len(self._rows) >= CACHED_ROWS_MAX:
            self._rows.clear()
        for task_id, row in committed.items():
            if row is None or row.expires_at is None:
                self._rows.pop(task_id, None)
            else:
                self._rows[task_id] = astuple(row)[: self._query.columns]  # without a claimed task's input
