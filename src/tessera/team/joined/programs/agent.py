"""The interface to the program that started this MCP server."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Final, Literal

from tessera.agent_programs import PROGRAMS
from tessera.core.runtime import Runtime
from tessera.team.joined.programs.turns import Turn
from tessera.wake.presence import Problem
from tessera.wake.sessions.session import Session

# `blocked`: a dialog waits for the user. `background`: the turn has ended, but a command that it started is
# still running. `ended`: the conversation was cleared or closed. `moved`: it continues in another process.
Activity = Literal["busy", "blocked", "background", "idle", "ended", "moved", "unknown"]


SINGLE_RUN: Final = Problem("cannot be woken: it is not an interactive session", needs_user=False)


class Agent:
    """An MCP client of which nothing is known, and the base of those that are known.

    A `thread` is the id that the client sends with a tool call, or else an empty string.

    Attributes:
        environ: The environment of the program, which may pass on only a part of it.
        form_lines_max: The most lines of a form's message that the program shows in a terminal. It is 0
            unless tests have shown that only the user can fill in a form there.
        records_messages: True if `last_turn` has the final message.
        state_file: A path that changes when `signature` does. Without one, an idle agent is polled.
    """

    program = "agent"
    environ: Mapping[str, str] = os.environ
    form_lines_max = 0
    records_messages = False
    state_file = ""

    def sessions(self) -> dict[str, Session]:
        """Return the interactive sessions that use this MCP server, by thread."""
        return {}

    def signature(self) -> object:
        """Return a value that is cheap to read, and that changes when `sessions` may have changed."""
        return self.conversation("")

    def problem(self, thread: str) -> Problem | None:
        """Return why a thread is not among the sessions, or None if it has left or is not in use yet."""
        return Problem("cannot be woken: its program is not Claude Code, Codex or opencode", needs_user=False)

    def note_call(self, thread: str) -> None:
        """Record that a thread is calling a tool."""

    def session_name(self, thread: str) -> str:
        """Return the name under which the wake service knows a thread."""
        return f"{self.program} {self.conversation(thread)}"

    def earlier_conversations(self) -> list[str]:
        """Return the ids that the current conversation had in other processes."""
        return []

    def conversation(self, thread: str) -> str:
        """Return the id of a thread's current conversation, or an empty string if it is unknown."""
        return ""

    def activity(self, conversation: str) -> Activity:
        """Return what the agent is doing in a conversation."""
        return "unknown"

    def last_turn(self, conversation: str, runtime: Runtime) -> Turn:
        """Return how a conversation's last turn ended. It is polled, so it must be cheap."""
        return Turn()

    def is_read_only(self, thread: str, runtime: Runtime) -> bool:
        """Return True if the program records a plan or read-only mode for a thread that is calling a tool."""
        return False

    def terminal_variable(self, thread: str, name: str) -> str | None:
        """Return a variable of a thread's terminal, if this process may have inherited another terminal's."""
        return None

    def terminal_environment(self, thread: str) -> Mapping[str, str]:
        """Return the environment in which the user has started a thread's program."""
        return self.environ


def unrecognized(program: str, version: str) -> Problem:
    """Describe a session that its program does not report in a known way."""
    return Problem(
        f"cannot be woken: Tessera does not recognize this session of {program} "
        f"{version or '(version unknown)'}. It was tested with {PROGRAMS[program].tested_version}"
    )
