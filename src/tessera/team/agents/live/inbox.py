"""Connect to a running agent program, to read its activity and send it prompts.

This code connects to sockets that are named in the agent program's files, and an agent can forge those files.
So if the agent is sandboxed, this code must run in the same sandbox (see `relay.py`).
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from tessera.team.agents.live.activity import Activity, ActivityReader, Screen
from tessera.team.agents.live.claude import Claude
from tessera.team.agents.live.codex import Codex
from tessera.team.agents.live.opencode import Opencode
from tessera.wake import states
from tessera.wake.sessions import running_programs
from tessera.wake.sessions.programs import PROGRAMS
from tessera.wake.sessions.session import Session

READERS: Final[Mapping[str, type[ActivityReader]]] = {"claude": Claude, "codex": Codex, "opencode": Opencode}
NO_CONVERSATION: Final = "it has no conversation"


class Inbox:
    """A connection to a running agent program, for reading its activity and sending it prompts."""

    def __init__(self, program: str, output: Path, ancestor: int) -> None:
        """Create a connection to the agent program named `program`, such as "claude".

        `output` is the directory where the program writes status files. Only an instance that descends from
        the process id `ancestor` is used, because the user may be running others.
        """
        self._program = PROGRAMS[program]
        self._reader = READERS[program](output)
        self._ancestor = ancestor
        self._activity = Activity()
        self._conversation: Session | None = None

    def poll(self, screen: Screen, search: bool) -> Activity:
        """Return the agent's activity in its current conversation.

        Pass `search=True` to check first whether the user has switched to a new conversation.
        """
        if search or self._conversation is None:
            self._conversation = self._find_conversation()
        if self._conversation is None:
            self._activity.status = "unknown"
            self._activity.conversation = ""
        else:
            self._activity.conversation = self._conversation.session_id
            self._reader.read(self._conversation, screen, self._activity)
        return self._activity

    def deliver(self, wake: str, message: str) -> str | None:
        """Send `message` to the agent as a wake-up prompt with the id `wake`.

        Return None on success, or the reason for the failure.
        """
        if self._conversation is None:
            return NO_CONVERSATION
        result = asyncio.run(self._program.deliver(self._conversation, wake, message))
        return None if result.outcome in (states.WRITTEN, states.STAGED) else str(result.reason)

    def _find_conversation(self) -> Session | None:
        known_pid = self._conversation and self._conversation.pid  # tried first, as `ancestry` is slow
        sessions = self._program.find([self._program.home_of(os.environ)])
        for session in sorted(sessions, key=lambda session: session.pid != known_pid):
            if not session.trouble and self._ancestor in running_programs.ancestry(session.pid):
                return session
        return None
