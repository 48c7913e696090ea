"""Find the agent program that started this MCP server, and read what its conversations are doing.

This asks the program itself, so it works without the wake service and for runs such as `claude -p`.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from tessera.core.system.process_errors import PROCESS_ERRORS
from tessera.team.sessions.holder import Activity
from tessera.wake.sessions import claude, codex, running_programs
from tessera.wake.sessions.codex_server import ServerError, connected
from tessera.wake.sessions.session import Session
from tessera.wake.system.program_names import program_name

# Programs that may stand between an agent and its MCP server. Any other parent is itself the client.
_LAUNCHERS: Final = frozenset({"sh", "bash", "dash", "zsh", "uv", "uvx"})
_CLAUDE_ACTIVITY: Final[dict[str, Activity]] = {
    "busy": "busy", "waiting": "blocked", "shell": "background", "idle": "idle",
}  # fmt: skip


class Agent:
    """An MCP client of which nothing is known, and the base of those that are known.

    A `thread` is the id that the client sends with a tool call, or else an empty string.

    Attributes:
        environ: The environment of the program, which may pass on only a part of it.
    """

    program = "agent"
    environ: Mapping[str, str] = os.environ

    def sessions(self) -> dict[str, Session]:
        """Return the interactive sessions that use this MCP server, by thread."""
        return {}

    def conversation(self, thread: str) -> str:
        """Return the id of a thread's current conversation, or an empty string if it is unknown."""
        return ""

    def activity(self, conversation: str) -> Activity:
        """Return what the agent is doing in a conversation."""
        return "unknown"

    def terminal_variable(self, thread: str, name: str) -> str | None:
        """Return a variable of a thread's terminal, if this process may have inherited another terminal's."""
        return None


def find(server: str, instance: str) -> Agent | None:
    """Return the Claude Code or Codex that started this process, or None.

    Args:
        server: This MCP server's name in the agent's configuration.
        instance: The description that this MCP server gives of itself, which no other gives.
    """
    with suppress(*PROCESS_ERRORS):
        parents = psutil.Process().parents()
        clients = (each for each in parents if program_name(running_programs.name_of(each)) not in _LAUNCHERS)
        parent = next(clients, None)
        if parent is not None and running_programs.runs(parent, codex.PROGRAM):
            return Codex(parent, server, instance)
        if parent is not None and claude.record(claude.home_of(os.environ), parent.pid) is not None:
            return Claude(parent.pid)
    return None


class Claude(Agent):
    """A Claude Code process. It has one conversation at a time, which `/clear` replaces."""

    program = claude.PROGRAM

    def __init__(self, pid: int) -> None:
        self._home = claude.home_of(os.environ)
        self._pid = pid
        self._last: dict[str, object] = {}

    def sessions(self) -> dict[str, Session]:
        session = next((each for each in claude.find([self._home]) if each.pid == self._pid), None)
        return {} if session is None else {"": session}

    def conversation(self, thread: str) -> str:
        return str(self._record().get("sessionId", ""))

    def activity(self, conversation: str) -> Activity:
        record = self._record()
        activity = _CLAUDE_ACTIVITY.get(str(record.get("status")), "unknown")
        # Accepting a plan can clear the conversation in the middle of the work.
        is_cleared = record.get("sessionId") != conversation and activity in ("idle", "background")
        return "ended" if is_cleared else activity

    def _record(self) -> dict[str, object]:
        self._last = claude.record(self._home, self._pid) or self._last  # the file may be half written
        return self._last


class Codex(Agent):
    """A Codex process. Normally it is the background server, which runs all terminals' conversations."""

    program = codex.PROGRAM

    def __init__(self, process: psutil.Process, server: str, instance: str) -> None:
        self._inherited = running_programs.environment(process)
        self.environ = {**self._inherited, **os.environ}
        self._home = codex.home_of(self.environ)
        self._pid = process.pid
        self._is_shared = "app-server" in running_programs.words(process)
        self._server = server
        self._instance = instance
        self._shown: set[str] = set()  # the conversations that have had a terminal
        self._closed: set[str] = set()  # those of them that had none when terminals were last listed

    def sessions(self) -> dict[str, Session]:
        return {thread: each for thread, each in self._terminals().items() if self._is_served_here(each)}

    def conversation(self, thread: str) -> str:
        return thread

    def activity(self, conversation: str) -> Activity:
        activity = self._status(conversation)
        return "ended" if activity == "idle" and conversation in self._closed else activity

    def terminal_variable(self, thread: str, name: str) -> str | None:
        is_configured = os.environ.get(name) != self._inherited.get(name)  # or deliberately not passed on
        if self._is_shared and not is_configured and (session := self._terminals().get(self._root(thread))):
            with suppress(*PROCESS_ERRORS):
                return running_programs.environment(psutil.Process(session.pid)).get(name)
        return None

    def _terminals(self) -> dict[str, Session]:
        found = {each.session_id: each for each in codex.find([self._home])}
        self._shown.update(found)
        self._closed = self._shown - found.keys()
        return found

    def _is_served_here(self, session: Session) -> bool:
        if not self._is_shared:
            return session.pid == self._pid
        if not session.address or Path(session.folder).resolve() != Path.cwd():
            return False  # asking would start the MCP servers of other directories
        with suppress(ServerError), connected(self._home) as server:
            return server.tool_server_description(session.session_id, self._server) == self._instance
        return False

    def _status(self, conversation: str) -> Activity:
        if self._is_shared:
            with suppress(ServerError), connected(self._home) as server:
                return server.thread(conversation).session_status
        return codex.recorded_status(self._home, conversation)

    def _root(self, thread: str) -> str:
        """Return the user's conversation, given it or one of its subagents."""
        with suppress(ServerError), connected(self._home) as server:
            while parent := server.thread(thread).parent_thread_id:
                thread = parent
        return thread
