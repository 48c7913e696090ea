"""The `Session` type and the interface that each agent program's module implements.

A session is a conversation that is open in a running agent process. Prompts reach a session through the
program's own socket, queue or server instead of through its terminal.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, Protocol

from tessera.wake.states import Result

Status = Literal["idle", "busy", "blocked", "unknown"]
Place = Literal["terminal", "background", "editor"]


@dataclass(frozen=True, slots=True)
class Session:
    """A conversation that is open in an agent program, such as Claude Code. JSON-serializable."""

    program: str  # claude, codex or opencode
    session_id: str  # The program's own id, which is stable when the conversation is resumed.
    pid: int  # The process that has the session open.
    started: str  # The process's start time, from `processes.started`.
    folder: str  # The working directory, which determines the repository.
    home: str  # The session's configuration directory.
    status: Status = "unknown"  # `blocked` means that the program is asking its user a question.
    address: str = ""  # The socket path or server URL that receives messages.
    executable: str = ""  # The program's path, for delivery by command.
    version: str = ""  # The program's version, if known.
    trouble: str = ""  # A `delay_reasons` code if it cannot receive messages and so has no endpoint.
    place: Place = "terminal"  # Where it runs. An editor's process can have several sessions.
    moved_from: str = ""  # The id that the session had before it moved to the background.
    conversation: str | None = None  # Its id, if the session works on a queue's tasks and so reports it.
    is_mail_only: bool = False  # It gets only the wakes that name it.

    @property
    def name(self) -> str:
        """The session's unique name, such as `claude SESSION_ID`."""
        return f"{self.program} {self.session_id}"


@dataclass(frozen=True, slots=True)
class Found:
    """A running agent session, with the repository that it works in and its parent processes.

    The parent processes are used to match the session to a terminal that the user registered with the wake
    service.
    """

    session: Session
    repo: str | None  # None if the session is outside all repositories known to gita.
    ancestry: tuple[int, ...]  # The PIDs of the session's process and its ancestors.


class Program(Protocol):
    """The interface of an agent program's module, such as `claude.py`."""

    def home_of(self, environ: Mapping[str, str]) -> Path:
        """Return the configuration directory for a session with this environment."""

    def find(self, homes: Iterable[Path]) -> list[Session]:
        """Return the live sessions in these configuration directories.

        One-shot runs (`claude -p`, `codex exec`) are excluded, and missing, unreadable or partly written
        files are skipped. This runs in a thread every few seconds, so it must be fast.
        """

    def in_process(self, home: Path, pid: int) -> list[Session]:
        """Return the live sessions of one process, including those that have no terminal."""

    async def deliver(self, session: Session, message_id: str, text: str) -> Result:
        """Make one attempt to send a wake-up prompt to the session. `text` is already formatted.

        Errors from the agent program are not raised. The result is one of:

        - `written`: the agent program received the text.
        - `not_ready`: it definitely did not receive the text.
        - `staged`: the text was sent, but may not have arrived. It is not sent to this session again.
        - `gone`: the session has ended.
        """

    async def interrupt(self, session: Session, message_id: str, text: str) -> Result:
        """Send a prompt into the current turn of a session that has an `address`, or else start a turn."""

    async def taken(self, session: Session, message_ids: Iterable[str]) -> set[str]:
        """Return the subset of `message_ids` that the agent has received.

        The evidence is the agent program's own record, such as Claude Code's transcript. Returns an empty set
        if there is no such record. The service calls this repeatedly until the prompts are acknowledged.
        """
