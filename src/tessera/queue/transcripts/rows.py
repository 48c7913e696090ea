"""Row types for transcripts, returned by the statements in `statements.sql`.

A transcript is the log of what a task's worker did. It also stores the *stream* of chunks that the task's
steps emit, with *marks* for other events (see `stream_format.py`). A `serial` is a task's row number.
"""

from __future__ import annotations

from tessera.core.rows import Row
from tessera.queue.transcripts.stream_format import CHUNK, LINKS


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
    position: int = 0
    attempt: int = 0
    number: int = 0
    used: int = 0
    exit_code: int | None = None
    kind: str = ""
    label: str = ""


class TranscriptSize(Row, frozen=True):
    """A transcript entry's size, and the byte offset in the transcript at which it ends."""

    position: int
    size: int


class StreamRow(Row, frozen=True):
    """An entry that a reader of a stream has not seen. `place` is an index into the query's list."""

    place: int
    position: int
    size: int
    exit_code: int | None
    kind: str
    label: str
    text: str

    @property
    def mark(self) -> int | None:
        """The entry's `Mark`, which is stored as its exit code, or None if it is not a mark."""
        return self.exit_code if self.kind == CHUNK else None

    @property
    def is_link(self) -> bool:
        """True if the entry refers to an entry of a descendant. Its label is then a `Link`."""
        return self.mark in LINKS


class Relative(Row, frozen=True):
    """A task's place in its workflow. `has_inherited` is 1 if a requeue has kept steps or children for it."""

    serial: int
    parent: int | None
    requeued_from: int | None
    has_inherited: int


class StreamedStep(Row, frozen=True):
    """The first entry of a step that has emitted in the task `root`, or in one of its descendants."""

    root: int
    task_id: str
    position: int
    size: int
