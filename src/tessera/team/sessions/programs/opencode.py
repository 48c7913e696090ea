"""opencode, as its MCP server sees it."""

from __future__ import annotations

import os

import psutil

from tessera.core.runtime import Runtime
from tessera.team.sessions.holder import Activity
from tessera.team.sessions.programs.agent import SINGLE_RUN, Agent
from tessera.wake.reporting.presence import Problem
from tessera.wake.sessions import opencode, running_programs
from tessera.wake.sessions.session import Session


class Opencode(Agent):
    """An opencode process. It does not say what is on screen, so its conversation is the last that worked."""

    program = opencode.PROGRAM

    def __init__(self, process: psutil.Process) -> None:
        self._process = process
        self._reachable: Session | None = None
        self._conversation: str | None = None

    def sessions(self) -> dict[str, Session]:
        found = opencode.in_process(opencode.home_of(os.environ), self._process.pid)
        self._reachable = next((each for each in found if not each.trouble), None)
        self._follow_conversation()
        return {"": found[0]} if found else {}

    def signature(self) -> object:
        self._follow_conversation()
        return self._conversation

    def problem(self, thread: str) -> Problem | None:
        return SINGLE_RUN

    def note_call(self, thread: str) -> None:
        self._follow_conversation()

    def session_name(self, thread: str) -> str:
        return "" if self._reachable is None else self._reachable.name

    def conversation(self, thread: str) -> str:
        return self._conversation or ""

    def activity(self, conversation: str) -> Activity:
        status = "unknown" if self._reachable is None else opencode.status_of(self._reachable)
        return "ended" if status == "idle" and conversation not in ("", self._conversation) else status

    def is_read_only(self, thread: str, runtime: Runtime) -> bool:
        session = self._reachable
        return session is not None and opencode.is_planning(session, self.conversation(thread))

    def _follow_conversation(self) -> None:
        session = self._reachable
        if session is None:
            return
        if self._conversation is None:
            self._conversation = opencode.resumed_conversation(session, running_programs.words(self._process))
        working = opencode.working_conversations(session)
        if working and self._conversation not in working:
            self._conversation = working[0]
