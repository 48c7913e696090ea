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

    Attributes:
        position: The byte offset of the end, counted across all attempts.
        attempt: The attempt that wrote the last entry.
        number: The last entry's number within that attempt.
        used: The total bytes that the attempt has appended, plus a fixed overhead per entry. Deleting old
            entries does not reduce it.
        label: The last entry's label.
    """

    serial: int
    position: int
    attempt: int
    number: int
    used: int
    label: str


class TranscriptSize(Row, frozen=True):
    """A transcript entry's size, and the byte offset in the transcript at which it ends."""

    position: int
    size: int


class StreamRow(Row, frozen=True):
    """An entry that a reader of a stream has not seen. `place` is the reader's index in the request."""

    place: int
    position: int
    size: int
    kind: str
    label: str
    text: str
