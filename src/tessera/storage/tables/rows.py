"""Row types returned by the statements in `statements.sql`."""

from __future__ import annotations

from tessera.core.rows import Row


class RowCount(Row, frozen=True):
    """A number of rows, with the name under which users see it."""

    name: str
    number: int
