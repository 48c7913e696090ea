"""What a live session has done, by its program's own record, and what the module of each program offers."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Protocol

from tessera.swarm.runners.live.terminal import Terminal
from tessera.wake.message_text import mentioned
from tessera.wake.sessions.session import Session, Status

GREETING: Final = (
    "I have started this session with Tessera. It sends you my tasks, as messages that begin with the words"
    " Tessera wake in brackets. Work on each as it says."
)


@dataclass
class Activity:
    """A session's state. The sums only grow, also when a person begins a new conversation in it."""

    status: Status = "unknown"
    wakes: set[str] = field(default_factory=set)  # that the model was given
    last_words: str = ""  # since the last prompt and the last tool
    error: str = ""  # that has ended the last turn, or holds it up
    doing: str = ""  # the last tool
    model: str = ""
    tokens: Counter[str] = field(default_factory=Counter)
    usd: float | None = None

    def prompted(self, text: str) -> None:
        """A person or a wake has said something."""
        self.wakes.update(mentioned(text))
        self.last_words = self.error = ""

    def called(self, tool: str, given: Any) -> None:
        """The agent uses a tool. Its first text, such as a command or a file, says most."""
        texts = given.values() if isinstance(given, dict) else [given]
        self.doing = " ".join([tool, *[text for text in texts if isinstance(text, str)][:1]])
        self.last_words = self.error = ""


@dataclass(frozen=True)
class Setup:
    """What a session gets for as long as it runs. Nothing of it goes into the user's settings."""

    scratch: Path
    worktree: Path
    tools: Sequence[str]  # the command of the MCP server
    tools_env: Mapping[str, str]
    allow: Sequence[str]
    mode: str | None


class LiveProgram(Protocol):
    """One run of an agent program in a terminal."""

    def __init__(self, setup: Setup) -> None: ...

    def command(self) -> tuple[list[str], dict[str, str]]:
        """How it is started, and what it needs in its environment."""
        ...

    def read(self, session: Session, terminal: Terminal, activity: Activity) -> None:
        """Add to the activity what has happened since the last time."""
        ...


class NewLines:
    """Reads files of JSON lines as they grow."""

    def __init__(self) -> None:
        self._read: dict[Path, int] = {}

    def of(self, path: Path) -> Iterator[Any]:
        """The whole lines that were not read before."""
        with suppress(FileNotFoundError), path.open("rb") as file:
            file.seek(self._read.get(path, 0))
            while (line := file.readline()).endswith(b"\n"):
                self._read[path] = file.tell()
                with suppress(ValueError):
                    yield json.loads(line)
