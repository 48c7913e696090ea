"""The state of a live session, and the interface that each agent program's module implements."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Protocol

from tessera.swarm.git.checkout import Checkout
from tessera.swarm.runners.live.terminal import Terminal
from tessera.wake.message_text import mentioned
from tessera.wake.sessions.session import Session, Status

GREETING: Final = (
    "I started this session with Tessera. It sends you my tasks as messages that begin with the words"
    " Tessera wake in brackets. Follow the instructions in each of them."
)


@dataclass
class Activity:
    """A session's state. Tokens and cost accumulate, even when the user starts a new conversation."""

    status: Status = "unknown"
    wakes: set[str] = field(default_factory=set)  # the ids of the wakes that reached the model
    final_message: str = ""  # the model's text since the last prompt or tool call
    error: str = ""  # the error that ended or is delaying the last turn
    last_tool: str = ""
    model: str = ""
    tokens: Counter[str] = field(default_factory=Counter)
    usd: float | None = None

    def record_prompt(self, text: str) -> None:
        """Record a message from the user or from a wake."""
        self.wakes.update(mentioned(text))
        self.final_message = self.error = ""

    def record_tool_call(self, tool: str, arguments: Any) -> None:
        """Record a tool call by its name and first string argument, which is usually a command or a path."""
        texts = arguments.values() if isinstance(arguments, dict) else [arguments]
        self.last_tool = " ".join([tool, *[text for text in texts if isinstance(text, str)][:1]])
        self.final_message = self.error = ""


@dataclass(frozen=True)
class LaunchOptions:
    """The options of a session's program. None of them is written to the user's settings."""

    checkout: Checkout
    scratch: Path
    worktree: Path
    caches: Sequence[str]  # directories outside the worktree that builds write to
    tools: Sequence[str]  # the command of the MCP server
    tools_env: Mapping[str, str]
    allow: Sequence[str]
    mode: str | None
    model: str | None


class LiveProgram(Protocol):
    """One run of an agent program in a terminal."""

    def __init__(self, options: LaunchOptions) -> None: ...

    def command(self) -> tuple[list[str], dict[str, str]]:
        """Return the program's command line and its additional environment variables."""
        ...

    def read(self, session: Session, terminal: Terminal, activity: Activity) -> None:
        """Update `activity` with what has happened since the previous call."""
        ...


class JsonLinesTail:
    """Reads JSON Lines files incrementally."""

    def __init__(self) -> None:
        self._offsets: dict[Path, int] = {}

    def read(self, path: Path) -> Iterator[Any]:
        """Yield the complete lines that were added since the previous call."""
        with suppress(FileNotFoundError), path.open("rb") as file:
            file.seek(self._offsets.get(path, 0))
            while (line := file.readline()).endswith(b"\n"):
                self._offsets[path] = file.tell()
                with suppress(ValueError):
                    yield json.loads(line)
