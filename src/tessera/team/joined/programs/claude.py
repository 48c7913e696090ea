"""Claude Code, as its MCP server sees it: its conversation, its activity, and how its last turn ended.

Most of this comes from the *record*, a JSON file that each Claude Code process keeps about itself. The
methods are documented in the base class.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Final

import psutil

from tessera.agent_programs.claude import TOKENS
from tessera.core.runtime import Runtime
from tessera.team.joined.programs.agent import SINGLE_RUN, Activity, Agent, ClaudeTurns, Turn, unrecognized
from tessera.wake.presence import Problem
from tessera.wake.sessions import claude, running_programs
from tessera.wake.sessions.session import Session

_ACTIVITY: Final[dict[str, Activity]] = {
    "busy": "busy", "waiting": "blocked", "shell": "background", "idle": "idle",
}  # fmt: skip


class Claude(Agent):
    """A Claude Code process. It has one conversation at a time, which `/clear` replaces.

    A conversation that moves to the background continues in another process, under a new id. The first
    process stays, and a spare one starts for later use. All three have MCP servers.
    """

    program = claude.PROGRAM
    form_lines_max = 4
    records_messages = True

    def __init__(self, process: psutil.Process) -> None:
        self._home = claude.home_of(os.environ)
        self._process = process
        self.state_file = str(claude.record_path(self._home, process.pid))
        self._last: dict[str, object] = {}
        self._turns: dict[str, ClaudeTurns] = {}  # by conversation

    def sessions(self) -> dict[str, Session]:
        found = claude.in_process(self._home, self._process.pid)
        return {"": found[0]} if found and not self._is_vacant() else {}

    def signature(self) -> object:
        return self.conversation(""), self._is_vacant()

    def problem(self, thread: str) -> Problem | None:
        record = self._record()
        if self._is_vacant():
            return None
        if claude.is_single_run(record):
            return SINGLE_RUN
        version = record.get("version") or running_programs.version(self._process, self.program)
        return unrecognized(self.program, str(version))

    def earlier_conversations(self) -> list[str]:
        record = self._record()
        is_cleared = not self.conversation("").startswith(str(record.get("jobId")))
        earlier = "" if is_cleared else claude.moved_from(self._home, record)
        return [earlier] if earlier else []

    def conversation(self, thread: str) -> str:
        return str(self._record().get("sessionId", ""))

    def activity(self, conversation: str) -> Activity:
        record = self._record()
        if record.get("parkedJobId"):
            return "moved"
        activity = _ACTIVITY.get(str(record.get("status")), "unknown")
        # Accepting a plan can clear the conversation in the middle of the work.
        is_cleared = record.get("sessionId", "") != conversation and activity in ("idle", "background")
        return "ended" if is_cleared else activity

    def last_turn(self, conversation: str, runtime: Runtime) -> Turn:
        turns = ClaudeTurns(lambda: next(iter(claude.transcripts_of(self._home, conversation)), None))
        return self._turns.setdefault(conversation, turns).last()

    def is_read_only(self, thread: str, runtime: Runtime) -> bool:
        return claude.is_planning(self._home, self.conversation(thread), runtime.sleep)

    def terminal_environment(self, thread: str) -> Mapping[str, str]:
        """Claude Code hides its login from MCP servers. Its other private variables concern only itself."""
        inherited = running_programs.environment(self._process).items()
        hidden = {name: value for name, value in inherited if name in TOKENS or not name.startswith("CLAUDE")}
        return {**hidden, **os.environ}

    def _is_vacant(self) -> bool:
        """Return True if the process has no conversation: it has moved elsewhere, or this is a spare."""
        record = self._record()
        return bool(record.get("parkedJobId") or record.get("spare"))

    def _record(self) -> dict[str, object]:
        # The file may be half written.
        self._last = claude.record(self._home, self._process.pid) or self._last
        return self._last
