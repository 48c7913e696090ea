"""The format of a stream, as transcript entries in the store and as server-sent events for clients.

An entry of the kind `chunk` holds a JSON array of one step's chunks. An entry of the kind `reset` withdraws
everything that its step has emitted so far. A *mark* is a `chunk` entry with an empty array, which earlier
releases therefore skip. Its exit code is a `Mark`.

A *stream* is the output that a task's steps send to readers while they run, such as a model's tokens. A
*chunk* is one JSON value of it.

Why: docs/decisions/applications.md#streams
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from tessera.core.errors import InvalidRequest
from tessera.queue.transcripts.models import StreamPage

CHUNK = "chunk"
RESET = "reset"
LATEST: Final = "latest"
END_PREFIX: Final = "end."  # before the cursor of a reader that has been sent the end of the stream
_NUMBER: Final = "([0-9]{1,16})"
_CURSOR: Final = re.compile(rf"{_NUMBER}\.{_NUMBER}(?:-{_NUMBER}-{_NUMBER}-{_NUMBER})?\.(.+)")
Place = tuple[int, int]  # an offset in a transcript, and a number of chunks of the entry that starts there
HEADERS: Final = {
    "content-type": "text/event-stream",
    "cache-control": "no-store",
    "x-accel-buffering": "no",  # or else nginx holds events back until its buffer is full
    "x-content-type-options": "nosniff",
}
KEEPALIVE: Final = b": still here\n\n"


class Mark:
    """The meanings of marks. The numbers are stored, and `statements.sql` uses them too."""

    # The label has a step's id, and then the key and the name of the row that recorded its outcome.
    DONE: Final = 0
    STOPPED: Final = 1
    # The task has received a message. The label has the key of that row as both step and name.
    REPLY: Final = 2
    # The label has the id of a descendant, and the position of one of its entries.
    LINK: Final = 3  # that entry belongs here
    WITHDRAWAL: Final = 4  # that entry's step is reset


LINKS: Final = (Mark.LINK, Mark.WITHDRAWAL)


class Label(NamedTuple):
    """The parts of a stream entry's label. `key` identifies the request that stored it."""

    key: str
    step: str
    name: str

    @classmethod
    def parse(cls, label: str) -> Label:
        """Split a stored label."""
        key, _, rest = label.partition(" ")
        step, _, name = rest.partition(" ")
        return cls(key, step, name)


class Link(NamedTuple):
    """The entry of a descendant's transcript that a `LINK` or `WITHDRAWAL` mark refers to."""

    task_id: str
    position_text: str

    @classmethod
    def parse(cls, label: str) -> Link:
        """Read a mark's label, which has the task and the position in place of a step's id and name."""
        _, task_id, position = Label.parse(label)
        return cls(task_id, position)

    @property
    def position(self) -> int:
        """The byte offset at which the entry ends."""
        return int(self.position_text)


class Text(NamedTuple):
    """An entry to store."""

    kind: str
    text: str
    label: str
    exit_code: int | None = None
    omitted_bytes: int = 0


class Cursor(NamedTuple):
    """A place in one task's transcript.

    Joining chunks moves them ahead of other steps' events. A cursor inside a compact page therefore names the
    whole page, from `place` to the offset `page_end`. The reader has the events that begin up to `seen`.
    """

    task_id: str
    place: Place = (0, 0)
    page_end: int = 0
    seen: Place = (0, 0)

    @property
    def offset(self) -> int:
        """The byte offset in the transcript from which to read."""
        return self.place[0]

    def __str__(self) -> str:
        page = f"-{self.page_end}-{self.seen[0]}-{self.seen[1]}" if self.page_end else ""
        return f"{self.place[0]}.{self.place[1]}{page}.{self.task_id}"

    @classmethod
    def parse(cls, text: str) -> Cursor:
        """Decode a cursor, or raise `InvalidRequest`."""
        if match := _CURSOR.fullmatch(text.removeprefix(END_PREFIX)):
            offset, chunks, page_end, seen_offset, seen_chunks = map(int, match.groups("0")[:5])
            if page_end == 0 or page_end > offset:
                return cls(match[6], (offset, chunks), page_end, (seen_offset, seen_chunks))
        raise InvalidRequest("after: this is not the id of an event or the cursor of a page")


def encode_page(page: StreamPage) -> bytes:
    """Encode a page's events, or the `end` event if the stream has ended."""
    if not page.ended:
        return b"".join(event.server_sent() for event in page.events)
    return f'event: end\ndata: {{"state":"{page.ended}"}}\nid: {END_PREFIX}{page.cursor}\n\n'.encode()


def is_exhausted(after: str | None, first: StreamPage) -> bool:
    """Return True if the client has received the `end` event. Only status 204 stops its reconnections."""
    return first.ended is not None and after == END_PREFIX + first.cursor
