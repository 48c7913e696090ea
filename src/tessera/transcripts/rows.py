"""Row types returned by the statements in `statements.sql`."""

from __future__ import annotations

from tessera.core.rows import Row


class TranscriptRow(Row, frozen=True):
    """A stored transcript entry. `serial` is the internal id of its task."""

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
    """Where a task's transcript ends: the last entry's byte position, attempt and entry number.

    `used` is the number of bytes that the attempt has written so far: its text, plus a fixed amount per
    entry.
    """

    position: int
    attempt: int
    number: int
    used: int


class TranscriptSize(Row, frozen=True):
    """A transcript entry's size, and the byte offset in the transcript at which it ends."""

    position: int
    size: int
