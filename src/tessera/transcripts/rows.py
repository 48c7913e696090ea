"""Row types returned by the statements in `statements.sql`."""

from __future__ import annotations

from tessera.core.rows import Row


class TranscriptRow(Row, frozen=True):
    """An entry of a transcript. The table's definition explains the columns."""

    serial: int
    position: int
    size: int
    attempt: int
    number: int
    used: int
    at: int
    exit_code: int | None
    kind: str
    label: str
    text: str


class TranscriptEnd(Row, frozen=True):
    """The counters of a task's last transcript entry."""

    position: int
    attempt: int
    number: int
    used: int


class TranscriptSize(Row, frozen=True):
    """The position and size of a transcript entry."""

    position: int
    size: int
