"""Keep the histories that this process has read, so that a task's next run reads only the later rows.

Nothing is ever invalidated. Rows are only appended, so a copy is valid if the store still has its last row at
the same position. The copy is JSON, so a run cannot change it.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from tessera.core.sized_cache import SizedCache

CACHE_BYTES_MAX: Final = 32 << 20


class Copy(NamedTuple):
    """The rows of a history up to a position.

    Attributes:
        cursor: The position of the last row.
        last_row: That row as JSON. Its key, attempt and time tell it from any row that takes its place.
        entries: The rows that have an event, as JSON lines of `Entry`.
        other_rows: The remaining rows, as JSON lines of `Step`.
        is_inherited: True if a row was copied from another task.
    """

    cursor: int = 0
    last_row: bytes = b""
    entries: bytes = b""
    other_rows: bytes = b""
    is_inherited: bool = False


histories: Final = SizedCache[Copy](CACHE_BYTES_MAX)  # by store and task
