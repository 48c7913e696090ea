"""Codex, as its MCP server sees it. One server can serve all of a directory's conversations.

Codex calls a conversation a *thread*. The methods are documented in the base class.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from tessera.core.runtime import Runtime
from tessera.core.system.processes import PROCESS_ERRORS
from tessera.team.joined.programs.agent import SINGLE_RUN, Activity, Agent, CodexTurns, Turn, unrecognized
from tessera.wake.presence import Problem
from tessera.wake.sessions import codex, running_programs
from tessera.wake.sessions.codex_server import ServerError, connected
from tessera.wake.sessions.session import Session

SERVER_START_SECONDS: Final = 5  # within which a new conversation starts its MCP servers
_UNUSED: Final = Problem("cannot be woken until you send it a first message")


class Codex(Agent):
    """A Codex process. Normally it is the background server, which runs all terminals' conversations."""

    program = codex.PROGRAM
    form_lines_max = 200  # it shows as many as fit
    records_messages = True

    def __init__(self, process: psutil.Process, server: str, instance: str) -> None:
        self._inherited = running_programs.environment(process)
        self.environ = {**self._inherited, **os.environ}
        self._home = codex.home_of(self.environ)
        self._process = process
        self.state_file = str(self._home / codex.LOCKS)
        self._serves_editor = codex.serves_editor(process)
        self._is_shared = "app-server" in running_programs.words(process) and not self._serves_editor
        self._started_at = process.create_time()
        self._callers: set[str] = set()
        self._turns: dict[str, CodexTurns] = {}  # by conversation
        self._server = server
        self._instance = instance
        self._shown: set[str] = set()  # the conversations that have had a terminal or an editor
        self._closed: set[str] = set()  # those of them that had none when terminals were last listed

    def sessions(self) -> dict[str, Session]:
        return {
            thread: session for thread, session in self._terminals().items() if self._is_served_here(session)
        }

    def signature(self) -> object:
        return codex.open_threads(self._home)

    def problem(self, thread: str) -> Problem | None:
        if thread in self._closed:
            return None
        is_interactive = self._is_shared or self._serves_editor or codex.is_terminal(self._process)
        if not is_interactive or codex.is_unattended(self._home, thread):
            return SINGLE_RUN
        if self._serves_editor and not thread:
            return _UNUSED
        version = running_programs.version(self._process, self.program)
        if self._is_shared and codex.diagnose(self._home) is None:  # it may be a subagent's server
            return Problem(f"cannot be woken: no terminal of codex {version} shows it", needs_user=False)
        return unrecognized(self.program, version)

    def note_call(self, thread: str) -> None:
        self._callers.add(thread)

    def conversation(self, thread: str) -> str:
        return thread

    def activity(self, conversation: str) -> Activity:
        activity = self._status(conversation)
        return "ended" if activity == "idle" and conversation in self._closed else activity

    def last_turn(self, conversation: str, runtime: Runtime) -> Turn:
        turns = CodexTurns(lambda: codex.transcript(self._home, conversation))
        return self._turns.setdefault(conversation, turns).last()

    def is_read_only(self, thread: str, runtime: Runtime) -> bool:
        threads = {thread, self._root(thread)}  # a subagent is bound by its user's mode
        return any(codex.is_read_only(self._home, thread_id) for thread_id in threads)

    def terminal_variable(self, thread: str, name: str) -> str | None:
        is_configured = os.environ.get(name) != self._inherited.get(name)  # or deliberately not passed on
        if self._is_shared and not is_configured and (session := self._terminals().get(self._root(thread))):
            with suppress(*PROCESS_ERRORS):
                return running_programs.environment(psutil.Process(session.pid)).get(name)
        return None

    def terminal_environment(self, thread: str) -> Mapping[str, str]:
        """The background server keeps the keys and the PATH of the first terminal that ever ran Codex."""
        if self._is_shared and (session := self._terminals().get(self._root(thread))):
            # Codex's settings can give an MCP server variables. Its PATH differs in any case.
            configured = {
                name: value for name, value in os.environ.items() - self._inherited.items() if name != "PATH"
            }
            with suppress(*PROCESS_ERRORS):
                if terminal := running_programs.environment(psutil.Process(session.pid)):
                    return {**terminal, **configured}
        return self.environ

    def _terminals(self) -> dict[str, Session]:
        home = self._home
        sessions = codex.find([home]) if self._is_shared else codex.in_process(home, self._process.pid)
        by_id = {session.session_id: session for session in sessions}
        self._shown.update(by_id)
        self._closed = self._shown - by_id.keys()
        return by_id

    def _is_served_here(self, session: Session) -> bool:
        """Return True if a conversation uses this very MCP server."""
        if self._serves_editor:
            return session.session_id in self._callers or self._was_opened_with_tools(session)
        if not self._is_shared:
            return True
        if not session.address or Path(session.folder).resolve() != Path.cwd():
            return False  # asking would start the MCP servers of other directories
        with suppress(ServerError), connected(self._home) as server:
            return server.tool_server_description(session.session_id, self._server) == self._instance
        return False

    def _was_opened_with_tools(self, session: Session) -> bool:
        """Return False for a conversation of another directory, or one that may predate the set-up."""
        earliest = psutil.Process().create_time() - SERVER_START_SECONDS
        is_here = Path(session.folder).resolve() == Path.cwd()
        return is_here and codex.opened_at(self._home, session.session_id) >= earliest

    def _status(self, conversation: str) -> Activity:
        if self._is_shared:
            with suppress(ServerError), connected(self._home) as server:
                return server.thread(conversation).session_status
        return codex.recorded_status(self._home, conversation, self._started_at)

    def _root(self, thread: str) -> str:
        """Return the user's conversation, given it or one of its subagents."""
        with suppress(ServerError), connected(self._home) as server:
            while parent := server.thread(thread).parent_thread_id:
                thread = parent
        return thread
