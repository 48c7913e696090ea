"""opencode, as its MCP server sees it: its conversation, its activity, and how its last turn ended.

The methods are documented in the base class. opencode's tool calls name no thread, so its only session has
the key "".
"""

from __future__ import annotations

import os
from threading import Thread
from typing import Final

import psutil

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.team.joined.programs.agent import SINGLE_RUN, Activity, Agent, Turn
from tessera.wake.presence import Problem
from tessera.wake.sessions import opencode, running_programs
from tessera.wake.sessions.session import Session

TURN_SECONDS: Final = 1  # for which the last turn is not read again
NO_CONVERSATION: Final = Problem("cannot be woken until you have sent it a message")


class Opencode(Agent):
    """An opencode process. It does not say what is on screen, so its conversation is the last that worked."""

    program = opencode.PROGRAM

    def __init__(self, process: psutil.Process) -> None:
        """`process` has started this MCP server. In version 2, that is not the terminal but a server."""
        words = running_programs.words(process)
        self._process = (process.parent() or process) if "--stdio" in words else process
        self._is_shared = "--service" in words
        self._reachable: Session | None = None
        self._conversation: str | None = None
        self._turns: dict[str, tuple[Turn, int]] = {}  # by conversation, with when each was read
        self._listener: Thread | None = None  # only in version 2

    def sessions(self) -> dict[str, Session]:
        home = opencode.home_of(os.environ)
        if self._is_shared:
            here = (session for session in opencode.find([home]) if session.folder == os.getcwd())
            return next(({"": session} for session in here if session.trouble == "not_standalone"), {})
        in_process = opencode.in_process(home, self._process.pid)
        self._reachable = next((session for session in in_process if not session.trouble), None)
        if self._reachable and opencode.is_version_2(self._reachable) and self._listener is None:
            self._listener = Thread(target=self._listen, args=[self._reachable], name="turns", daemon=True)
            self._listener.start()
        self._follow_conversation()
        return {"": in_process[0]} if in_process and (self._conversation or self._listener is None) else {}

    def signature(self) -> object:
        self._follow_conversation()
        return self._conversation

    def problem(self, thread: str) -> Problem | None:
        if self._is_shared:  # the server outlives its terminals
            return None
        return SINGLE_RUN if self._listener is None else NO_CONVERSATION

    def note_call(self, thread: str) -> None:
        self._follow_conversation()

    def session_name(self, thread: str) -> str:
        return "" if self._reachable is None else self._reachable.name

    def conversation(self, thread: str) -> str:
        return self._conversation or ""

    def activity(self, conversation: str) -> Activity:
        status = "unknown" if self._reachable is None else opencode.status_of(self._reachable)
        return "ended" if status == "idle" and conversation not in ("", self._conversation) else status

    def last_turn(self, conversation: str, runtime: Runtime) -> Turn:
        turn, read_us = self._turns.get(conversation, (Turn(), 0))
        now_us = runtime.now_us()
        if self._reachable is None or not conversation or 0 <= now_us - read_us < TURN_SECONDS * SECOND_US:
            return turn
        stop, at_ms = opencode.stop(self._reachable, conversation)
        if stop == "interrupted":
            turn = turn.interrupted(round(at_ms * 1_000))
        else:
            turn = turn.continued()._replace(stop="limited" if stop == "limited" else "unknown")
        turn = turn._replace(is_planning=stop == "planning")
        self._turns[conversation] = turn, now_us
        return turn

    def is_read_only(self, thread: str, runtime: Runtime) -> bool:
        session = self._reachable
        return session is not None and opencode.is_planning(session, self.conversation(thread))

    def _listen(self, session: Session) -> None:
        """Follow even the turns that are too short for polling, as a wake cannot start a conversation."""
        for conversation in opencode.started_turns(session):
            self._follow_conversation(conversation)

    def _follow_conversation(self, *just_started: str) -> None:
        session = self._reachable
        if session is None:
            return
        if self._conversation is None:
            self._conversation = opencode.resumed_conversation(session, running_programs.words(self._process))
        working = opencode.working_conversations(session, *just_started)
        if working and self._conversation not in working:
            self._conversation = working[0]
