"""Request and response models for transcripts."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from tessera.core import limits
from tessera.core.models import After, Answer, KnownId, Limit, Model, Token, Version

EntryKind = Literal[
    "prompt", "message", "thought", "tool", "command", "output", "exit", "permission", "notice"
]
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
    omitted_bytes: Annotated[int, Meta(ge=0, le=limits.TRANSCRIPT_OMITTED_BYTES_MAX)] = 0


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
