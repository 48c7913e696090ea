"""The messages, tool calls and results of an interactive agent, collected for the task's transcript."""

from __future__ import annotations

from typing import Annotated, Any, Final

from msgspec import Meta, Struct

from tessera.queue.transcripts.models import EntryKind
from tessera.repository.transcript import tool_calls
from tessera.repository.transcript.text_buffer import WINDOW_CHARS, size_of

BATCH_CHARS_MAX: Final = 300_000  # fits into a relay's response, whatever the characters
_EVENT_CHARS: Final = 100  # counted for each event


class Event(Struct, frozen=True):
    """A message, a tool call or a tool result.

    A long text is truncated in the middle: `text` holds its beginning, `end` holds its end, and
    `omitted_bytes` is the size of the gap.
    """

    kind: EntryKind
    text: str
    label: str = ""
    omitted_bytes: Annotated[int, Meta(ge=0, le=2**40)] = 0
    end: str = ""
    exit_code: int | None = None


class Events:
    """A buffer of an agent's transcript events. The `add` methods fill it and `take` drains it."""

    def __init__(self, found: list[Event] | None = None) -> None:
        self._found = found or []
        self._labels: dict[Any, str] = {}  # of the unfinished calls, by id

    def add(self, kind: EntryKind, text: str, label: str = "") -> None:
        """Append an event of the given `kind`, unless `text` is blank. Long texts are truncated."""
        text = text.encode(errors="replace").decode()
        if len(text) > 2 * WINDOW_CHARS:
            omitted = size_of(text[WINDOW_CHARS:-WINDOW_CHARS])
            self._found.append(Event(kind, text[:WINDOW_CHARS], label, omitted, text[-WINDOW_CHARS:]))
        elif text.strip():
            self._found.append(Event(kind, text, label))

    def add_call(self, call_id: object, tool: str, arguments: Any) -> None:
        """Append an event for a tool call."""
        command = tool_calls.command_in(arguments)
        self._labels[str(call_id)] = (command or tool)[:WINDOW_CHARS].encode(errors="replace").decode()
        self.add("command" if command else "tool", command or tool_calls.described(tool, arguments))

    def add_result(self, call_id: object, result: Any, code: int | None = None, failed: bool = False) -> None:
        """Append the result of the tool call `call_id`. `code` is the exit code if it ran a command."""
        label = self._labels.pop(str(call_id), "")
        self.add("output", tool_calls.text_of(result), label)
        if code is not None or failed:
            self._found.append(Event("exit", "failed" if code is None else "", label, exit_code=code))

    def take(self) -> list[Event]:
        """Remove and return the oldest events, up to about `BATCH_CHARS_MAX` characters in total."""
        count = 0
        room = BATCH_CHARS_MAX
        while count < len(self._found) and room > 0:
            event = self._found[count]
            count = count + 1
            room = room - len(event.text + event.label + event.end) - _EVENT_CHARS
        batch = self._found[:count]
        self._found = self._found[count:]
        return batch
