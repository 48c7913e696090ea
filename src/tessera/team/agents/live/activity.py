"""The state of a live session (an interactive agent in tmux), and the interface for reading it."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from tessera.team.agents.live.events import Events
from tessera.wake.message_text import mentioned
from tessera.wake.sessions.session import Session, Status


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
