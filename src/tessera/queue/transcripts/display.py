"""Format transcript entries for display, in the same way for the CLI and the web UI."""

from __future__ import annotations

from typing import Final, NamedTuple

from tessera.core.text.safe_text import reveal_controls
from tessera.queue.transcripts.models import TranscriptEntry

_STREAMED: Final = ("prompt", "message", "thought", "output")
RESULTS: Final = ("output", "exit", "permission")
_COMPARED_CHARS: Final = 150  # a label is a shortened command


class Block(NamedTuple):
    """A transcript entry, formatted for display.

    Attributes:
        entry: The stored entry.
        text: The entry's text, without control characters.
        about: A label for the step or command that produced the entry. Empty if the label would only
            repeat what is shown above.
        continues: True if the text continues the previous entry, as in streamed output.
    """

    entry: TranscriptEntry
    text: str
    about: str
    continues: bool


class Layout:
    """Formats one task's transcript entries for display, in order.

    An entry's label, such as the command that produced some output, is omitted if it would repeat what was
    just shown.
    """

    def __init__(self) -> None:
        self._previous: TranscriptEntry | None = None
        self._subject = ""  # the call whose results would come next

    def block(self, entry: TranscriptEntry) -> Block:
        """Format the next transcript entry for display, taking the previous entries into account."""
        previous, self._previous = self._previous, entry
        continues = (
            previous is not None
            and entry.kind in _STREAMED
            and (previous.attempt, previous.kind, previous.label) == (entry.attempt, entry.kind, entry.label)
        )
        label = entry.label[:_COMPARED_CHARS]
        is_obvious = entry.kind in RESULTS and self._subject.startswith(label)
        if not is_obvious:
            is_call = entry.kind in ("command", "tool")
            self._subject = label or (" ".join(entry.text[:1_000].split()) if is_call else "")
        about = "" if is_obvious or continues else reveal_controls(entry.label)
        return Block(entry, _readable(entry), about, continues)


def is_shown(entry: TranscriptEntry) -> bool:
    """Return False for the entries that store a task's stream, which `tessera stream` prints instead."""
    return entry.kind not in ("chunk", "reset")


def omission(size: int) -> str:
    """Return the placeholder line for omitted text, such as "[1,024 bytes omitted]"."""
    return f"[{size:,} bytes omitted]"


def _readable(entry: TranscriptEntry) -> str:
    lines = entry.text.removesuffix("\n").split("\n")
    if entry.kind == "output":  # a progress bar redraws its line
        lines = [line.rstrip("\r").rpartition("\r")[2] for line in lines]
    return reveal_controls("\n".join(lines)).expandtabs(4)
