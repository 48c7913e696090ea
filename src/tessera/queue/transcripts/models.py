"""Request and response models for transcripts."""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta

from tessera.core import limits
from tessera.core.models import After, Answer, Document, KnownId, Limit, Model, Token, Version
from tessera.core.names import STREAM_ID_PATTERN

TRANSCRIPT_OMITTED_BYTES_MAX: Final = 2**44  # before one entry

EntryKind = Literal[
    "prompt", "message", "thought", "tool", "command", "output", "exit", "permission", "notice"
]
StoredKind = Literal[EntryKind, "chunk", "reset"]  # the last two are written by `append_streams`
EntryText = Annotated[str, Meta(max_length=limits.TRANSCRIPT_ENTRY_BYTES_MAX)]
Label = Annotated[str, Meta(max_length=limits.TRANSCRIPT_LABEL_CHARS_MAX)]
ExitCode = Annotated[int, Meta(ge=-(2**32), le=2**32)]


class NewTranscriptEntry(Model, frozen=True):
    """An entry to append to a transcript.

    If the worker dropped text just before this entry, `omitted_bytes` is the size of that text.
    """

    kind: EntryKind
    """What the text is."""
    text: EntryText
    """The text, up to 64 KiB."""
    label: Label = ""
    """The command or step that the entry belongs to."""
    exit_code: ExitCode | None = None
    omitted_bytes: Annotated[int, Meta(ge=0, le=TRANSCRIPT_OMITTED_BYTES_MAX)] = 0


class AppendTranscript(Model, frozen=True):
    """A request to append entries to the current attempt's transcript.

    `first_number` is the sequence number of the first of these entries. Numbering starts at 1 in each
    attempt.
    """

    task_id: KnownId
    fencing_token: Token
    first_number: Version
    """The number of the first of these entries within the attempt."""
    entries: Annotated[list[NewTranscriptEntry], Meta(max_length=limits.TRANSCRIPT_ENTRIES_PER_APPEND_MAX)]
    """Up to 100 entries."""


class TranscriptAppended(Answer, frozen=True):
    """The result of appending entries to a task's transcript.

    `attempt` is the attempt that the entries belong to. `number` is the position of its latest entry.
    """

    attempt: int
    number: int


class ReadTranscript(Model, frozen=True):
    """A request for one page of a task's transcript, starting after the cursor `after`."""

    task_id: KnownId
    after: After = 0
    limit: Limit = limits.PAGE_DEFAULT


class TranscriptEntry(Answer, frozen=True):
    """An entry of a transcript.

    Long transcripts are trimmed. `omitted_bytes` is the size of any text that was cut just before this entry.
    """

    cursor: int
    """The entry's position in the task's transcript."""
    attempt: int
    at: str
    """When the entry was stored."""
    kind: str
    """What the text is, such as `prompt`, `message`, `command` or `output`."""
    label: str
    """The command or step that the entry belongs to."""
    text: str
    """The text. A long or streamed text takes several entries."""
    exit_code: int | None
    omitted_bytes: int


class Transcript(Answer, frozen=True):
    """A page of a transcript. Pass `cursor` as `after` to continue. `more` is true if entries remain."""

    entries: list[TranscriptEntry]
    """The entries, oldest first."""
    cursor: int
    """The value of `after` for the next read."""
    more: bool


StreamToken = Annotated[str, Meta(pattern=STREAM_ID_PATTERN)]
StreamAfter = Annotated[str, Meta(max_length=200)]


class StreamPart(Model, frozen=True):
    """Some chunks of one step, or a reset that withdraws the step's earlier chunks."""

    step: StreamToken
    """Identifies the step within its task."""
    name: Label
    """The step's name, for people."""
    chunks: EntryText | None
    """The text of a JSON array of chunks, up to 64 KiB. Null for a reset."""
    omitted_bytes: Annotated[int, Meta(ge=0, le=TRANSCRIPT_OMITTED_BYTES_MAX)] = 0


class StreamEnd(Model, frozen=True):
    """The end of a step whose chunks stay in the stream."""

    step: StreamToken
    """The step's id in the stream."""
    stopped: bool = False
    """True if the step was stopped before it had finished."""


class StreamAppend(Model, frozen=True):
    """The parts to append to one leased task's stream."""

    task_id: KnownId
    fencing_token: Token
    key: StreamToken
    """Identifies this append, so that repeating it adds nothing."""
    parts: Annotated[list[StreamPart], Meta(max_length=limits.TRANSCRIPT_ENTRIES_PER_APPEND_MAX)]
    """Up to 100 parts, in order."""


class AppendStreams(Model, frozen=True):
    """A request to append to the streams of several tasks."""

    appends: Annotated[list[StreamAppend], Meta(min_length=1, max_length=limits.STREAMS_PER_REQUEST_MAX)]
    """One append for each of up to 200 tasks."""


class StreamsAppended(Answer, frozen=True):
    """The result of appending to streams."""

    stored: int
    """The number of parts that were new."""


class StreamCursor(Model, frozen=True):
    """A place in a task's stream."""

    task_id: KnownId
    after: StreamAfter | None = None
    """The id of the last event received, a page's `cursor`, or `latest` for the latest reply."""
    children: bool = False
    """Include the events of the task's children and of their descendants."""
    compact: bool = False
    """Join each step's consecutive strings into one chunk, and include `step_end` events."""


class ReadStream(StreamCursor, frozen=True):
    """A request for the next events of a task's stream."""

    follow: bool = False
    """Over HTTP, send server-sent events until the task has ended."""


class ReadStreams(Model, frozen=True):
    """A request for the next events of several streams."""

    streams: Annotated[list[StreamCursor], Meta(min_length=1, max_length=limits.STREAMS_PER_REQUEST_MAX)]
    """Up to 200 places from which to read."""


class StreamEvent(Answer, frozen=True):
    """An event of a task's stream.

    A `chunk` has data that a step emitted. A `reset` withdraws all earlier chunks of its step, or of all
    steps if `step` is null. A `gap` stands for events that were dropped by a size limit or by retention.
    A `step_end`, which only a compact stream has, follows the last chunk of a step that was not reset.
    """

    id: str
    """Pass this as `after` to continue behind this event."""
    type: str
    """`chunk`, `reset`, `gap` or `step_end`."""
    step: str | None
    """Identifies the step within its task. It stays the same if the step runs again."""
    name: str | None
    """The step's name."""
    data: Document
    """The chunk, as any JSON. For a `step_end`, "done" or "stopped"."""
    task_id: str | None = None
    """The task that the event belongs to. A requeue does not change this id."""

    def server_sent(self) -> bytes:
        """Encode the event for a `text/event-stream` response.

        Returns:
            The event with its id, its type as the event's name, and its fields as JSON data.
        """
        data = msgspec.json.format(msgspec.json.encode(self), indent=-1)
        return f"id: {self.id}\nevent: {self.type}\ndata: ".encode() + data + b"\n\n"


class StreamPage(Answer, frozen=True):
    """The next events of a stream."""

    events: list[StreamEvent]
    """The events, oldest first."""
    cursor: str
    """The value of `after` for the next read."""
    ended: str | None
    """The task's final state, once it has ended and no events remain."""


class StreamPages(Answer, frozen=True):
    """The next events of several streams."""

    pages: list[StreamPage]
    """One page for each stream, in the order of the request."""
