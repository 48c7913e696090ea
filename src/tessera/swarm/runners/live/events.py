"""What a live session has done, in the form in which it reaches the worker for the task's transcript."""

from __future__ import annotations

from typing import Annotated, Any, Final

from msgspec import Meta, Struct

from tessera.swarm.transcript import tool_calls
from tessera.swarm.transcript.text_buffer import WINDOW_CHARS, size_of
from tessera.transcripts.models import EntryKind

BATCH_CHARS_MAX: Final = 300_000  # fits into a relay's response, whatever the characters
_EVENT_CHARS: Final = 100  # counted for each event


class Event(Struct, frozen=True):
    """A message, a tool call or a result. A long text has only its beginning, `text`, and its `end`."""

    kind: EntryKind
    text: str
    label: str = ""
    omitted_bytes: Annotated[int, Meta(ge=0, le=2**40)] = 0
    end: str = ""
    exit_code: int | None = None


class Events:
    """The events that a program's reader has found, until they are taken."""

    def __init__(self, found: list[Event] | None = None) -> None:
        self._found = found or []
        self._labels: dict[Any, str] = {}  # of the unfinished calls, by id

    def add(self, kind: EntryKind, text: str, label: str = "") -> None:
        """Add a text, unless it is blank."""
        text = text.encode(errors="replace").decode()
        if len(text) > 2 * WINDOW_CHARS:
            omitted = size_of(text[WINDOW_CHARS:-WINDOW_CHARS])
            self._found.append(Event(kind, text[:WINDOW_CHARS], label, omitted, text[-WINDOW_CHARS:]))
        elif text.strip():
            self._found.append(Event(kind, text, label))

    def add_call(self, call_id: object, tool: str, arguments: Any) -> None:
        """Add a tool call."""
        command = tool_calls.command_in(arguments)
        self._labels[str(call_id)] = (command or tool)[:WINDOW_CHARS].encode(errors="replace").decode()
        self.add("command" if command else "tool", command or tool_calls.described(tool, arguments))

    def add_result(self, call_id: object, result: Any, code: int | None = None, failed: bool = False) -> None:
        """Add a call's result, with its exit code if it was a command."""
        label = self._labels.pop(str(call_id), "")
        self.add("output", tool_calls.text_of(result), label)
        if code is not None or failed:
            self._found.append(Event("exit", "failed" if code is None else "", label, exit_code=code))

    def take(self) -> list[Event]:
        """Remove and return the oldest events, as many as fit into one batch."""
        count, room = 0, BATCH_CHARS_MAX
        while count < len(self._found) and room > 0:
            event = self._found[count]
            count, room = count + 1, room - len(event.text + event.label + event.end) - _EVENT_CHARS
        batch, self._found = self._found[:count], self._found[count:]
        return batch
