"""Find a running program's conversation, read its activity and deliver wakes to it.

This code trusts the program's files, and connects to the sockets that they name. It must therefore run with
the same permissions as the program: in the worker, or in the sandbox if there is one (see `relay.py`).
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from tessera.swarm.runners.live.activity import Activity, ActivityReader, Screen
from tessera.swarm.runners.live.claude import Claude
from tessera.swarm.runners.live.codex import Codex
from tessera.swarm.runners.live.opencode import Opencode
from tessera.wake import states
from tessera.wake.sessions import running_programs
from tessera.wake.sessions.programs import PROGRAMS
from tessera.wake.sessions.session import Session

READERS: Final[Mapping[str, type[ActivityReader]]] = {"claude": Claude, "codex": Codex, "opencode": Opencode}
NO_CONVERSATION: Final = "it has no conversation"


class Inbox:
    """The connection to one run of an agent program."""

    def __init__(self, program: str, output: Path, ancestor: int) -> None:
        """`output` is that of `LaunchOptions`. The program is a descendant of the process `ancestor`."""
        self._program = PROGRAMS[program]
        self._reader = READERS[program](output)
        self._ancestor = ancestor
        self._activity = Activity()
        self._conversation: Session | None = None

    def poll(self, screen: Screen, search: bool) -> Activity:
        """Return the program's activity. With `search`, check whether it has another conversation."""
        if search or self._conversation is None:
            self._conversation = self._find_conversation()
        if self._conversation is None:
            self._activity.status, self._activity.conversation = "unknown", ""
        else:
            self._activity.conversation = self._conversation.session_id
            self._reader.read(self._conversation, screen, self._activity)
        return self._activity

    def deliver(self, wake: str, message: str) -> str | None:
        """Deliver a wake. Return None if it was accepted, or else the reason."""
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
