"""What a live session (an interactive agent in tmux) is doing: its status, its usage and its transcript.

A *wake* is a prompt that Tessera sends to the session. Its text contains its id.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Any, Final, Protocol

from msgspec import Meta, Struct

from tessera.queue.transcripts.models import EntryKind
from tessera.repository import transcript
from tessera.repository.transcript import WINDOW_CHARS, size_of
from tessera.wake.message_text import mentioned
from tessera.wake.sessions.session import Session, Status

BATCH_CHARS_MAX: Final = 300_000  # even when escaped, fits in one response of `relay.py`
_EVENT_CHARS: Final = 100  # the overhead of each event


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
        command = transcript.command_in(arguments)
        self._labels[str(call_id)] = (command or tool)[:WINDOW_CHARS].encode(errors="replace").decode()
        self.add("command" if command else "tool", command or transcript.describe_tool_call(tool, arguments))

    def add_result(self, call_id: object, result: Any, code: int | None = None, failed: bool = False) -> None:
        """Append the result of the tool call `call_id`. `code` is the exit code if it ran a command."""
        label = self._labels.pop(str(call_id), "")
        self.add("output", transcript.text_of(result), label)
        if code is not None or failed:
            self._found.append(Event("exit", "failed" if code is None else "", label, exit_code=code))

    def take(self) -> list[Event]:
        """Remove and return the oldest events, up to about `BATCH_CHARS_MAX` characters in total."""
        count = 0
        room = BATCH_CHARS_MAX
        while count < len(self._found) and room > 0:
            event = self._found[count]
            count += 1
            room -= len(event.text + event.label + event.end) + _EVENT_CHARS
        batch = self._found[:count]
        self._found = self._found[count:]
        return batch


@dataclass
class Activity:
    """A live session's status, latest output and usage.

    Tokens and cost keep accumulating when the user starts a new conversation.
    """

    status: Status = "unknown"
    conversation: str = ""  # the program's id of the current conversation, if there is one
    wakes: set[str] = field(default_factory=set)  # the ids of the wakes that reached the model
    final_message: str = ""  # the model's text since the last prompt or tool call
    error: str = ""  # the error that ended or is delaying the last turn
    error_code: str = ""  # the program's name for that error, or an HTTP status
    last_tool: str = ""
    model: str = ""
    tokens: Counter[str] = field(default_factory=Counter)
    usd: float | None = None
    events: Events = field(default_factory=Events, compare=False)

    def record_prompt(self, text: str) -> None:
        """Record that the agent received a prompt, either typed by the user or sent by Tessera."""
        self.wakes.update(mentioned(text))
        self.final_message = self.error = ""

    def record_tool_call(self, tool: str, arguments: Any) -> None:
        """Record a tool call by its name and first string argument, which is usually a command or a path."""
        texts = arguments.values() if isinstance(arguments, dict) else [arguments]
        self.last_tool = " ".join([tool, *[text for text in texts if isinstance(text, str)][:1]])
        self.final_message = self.error = ""


class Screen(Protocol):
    """Read access to the terminal screen of an agent program."""

    def title(self) -> str:
        """Return the terminal title that the agent program has set."""
        ...

    def is_drawn(self) -> bool:
        """Return True if the agent program has drawn its UI (more than one line of text is visible)."""
        ...


class ActivityReader(Protocol):
    """Reads the status, messages and usage of one running agent program."""

    def __init__(self, output: Path) -> None: ...

    def read(self, session: Session, screen: Screen, activity: Activity) -> None:
        """Update `activity` with what has happened since the previous call."""
        ...


class JsonLinesTail:
    """Reads JSON Lines files incrementally."""

    def __init__(self) -> None:
        self._offsets: dict[Path, int] = {}

    def read(self, path: Path) -> Iterator[Any]:
        """Yield the parsed JSON of each complete line added to `path` since the previous call."""
        with suppress(FileNotFoundError), path.open("rb") as file:
            file.seek(self._offsets.get(path, 0))
            while (line := file.readline()).endswith(b"\n"):
                self._offsets[path] = file.tell()
                with suppress(ValueError):
                    yield json.loads(line)
