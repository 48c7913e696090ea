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
    """The end of a task's transcript, where the next entry will be appended.

    `position`, `attempt` and `number` describe the last entry. `used` is the number of bytes that the attempt
    has appended, including trimmed entries and a fixed overhead per entry.
    """

    position: int
    attempt: int
    number: int
    used: int


class TranscriptSize(Row, frozen=True):
    """A transcript entry's size, and the byte offset in the transcript at which it ends."""

    position: int
    size: int
