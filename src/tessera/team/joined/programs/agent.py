"""The interface to the agent program, such as Claude Code, that started this MCP server.

A *turn* is the agent's response to one prompt. `Turns` reads from a conversation's transcript how its last
turn ended. Anything unfamiliar counts as unknown. To *wake* a session is to send it a prompt.
"""

from __future__ import annotations

import json
import os
import re
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import ClassVar, Final, Literal, NamedTuple

from tessera.agent_programs import PROGRAMS
from tessera.agent_programs.record import Settings, table
from tessera.core.account_errors import is_limit
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.timestamps import instant_us
from tessera.wake.presence import Problem
from tessera.wake.sessions import claude
from tessera.wake.sessions.session import Session

# `blocked`: a dialog waits for the user. `background`: the turn has ended, but a command that it started is
# still running. `ended`: the conversation was cleared or closed. `moved`: it continues in another process.
Activity = Literal["busy", "blocked", "background", "idle", "ended", "moved", "unknown"]
SINGLE_RUN: Final = Problem("cannot be woken: it is not an interactive session", needs_user=False)
_CLAUDE_INTERRUPTIONS: Final = ("[Request interrupted by user]", "[Request interrupted by user for tool use]")
_MALFORMED: Final = (ValueError, LookupError, TypeError, AttributeError, RecursionError)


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


class Turn(NamedTuple):
    """How a conversation's last turn ended, as its program has recorded it. Times are this machine's."""

    stop: Literal["finished", "interrupted", "limited", "unknown"] = "unknown"  # unknown while it runs
    message: str = ""  # the final message, if it has finished
    finished_us: int = 0
    resets_us: int = 0  # when the usage limit ends, if it is limited and the program knows
    interrupted_us: int = 0  # when the user last interrupted this turn or an earlier one
    is_planning: bool = False

    def continued(self) -> Turn:
        """Return the state after the conversation has continued."""
        return Turn(interrupted_us=self.interrupted_us, is_planning=self.is_planning)

    def finished(self, at_us: int, message: str) -> Turn:
        """Return the state after a final message."""
        return self.continued()._replace(stop="finished", message=message, finished_us=at_us)

    def interrupted(self, at_us: int) -> Turn:
        """Return the state after an interruption."""
        return self.continued()._replace(stop="interrupted", interrupted_us=at_us)


class Turns:
    """Follows one transcript, reading each line once. `find` returns its path once it exists."""

    _relevant: ClassVar[re.Pattern[bytes]]  # only these lines are parsed

    def __init__(self, find: Callable[[], Path | None]) -> None:
        self._find = find
        self._lock = threading.Lock()
        self._path: Path | None = None
        self._offset = 0
        self._turn = Turn()

    def last(self) -> Turn:
        """Return the last turn that has been recorded."""
        with self._lock:
            self._path = self._path or self._find()
            try:
                self._read_on()
            except OSError:  # it has been moved or removed
                self._path = None
            return self._turn

    def _read_on(self) -> None:
        size = self._path.stat().st_size if self._path else 0
        if size < self._offset:  # it has been rewritten
            self._offset = 0
            self._turn = Turn()
        if self._path is None or size == self._offset:
            return
        with self._path.open("rb") as file:
            file.seek(self._offset)
            while (line := file.readline()).endswith(b"\n"):
                self._offset += len(line)
                if self._relevant.search(line):
                    with suppress(*_MALFORMED):
                        self._turn = self._after(self._turn, json.loads(line))

    def _after(self, turn: Turn, entry: Settings) -> Turn:
        raise NotImplementedError


class ClaudeTurns(Turns):
    """A transcript of Claude Code. It records nothing if Esc precedes a turn's first response."""

    _relevant = re.compile(rb'"type":"(?:user|assistant|plan_mode)')

    def _after(self, turn: Turn, entry: Settings) -> Turn:
        if entry.get("isSidechain"):
            return turn
        turn = turn._replace(is_planning=claude.plans_after(entry, turn.is_planning))
        if entry["type"] not in ("user", "assistant"):
            return turn
        at_us = instant_us(entry["timestamp"])
        content = entry["message"]["content"]
        blocks = content if isinstance(content, list) else [{"text": content}]
        text = "".join(block.get("text", "") for block in blocks)
        turn = turn.continued()
        if entry["type"] == "user":
            return turn.interrupted(at_us) if text in _CLAUDE_INTERRUPTIONS else turn
        if is_limit(entry.get("error")):
            resets_at = table(entry, "quotaLimits").get("resetsAt") or 0
            return turn._replace(stop="limited", resets_us=round(resets_at * SECOND_US))
        return turn.finished(at_us, text) if entry["message"].get("stop_reason") == "end_turn" else turn


class CodexTurns(Turns):
    """A transcript of Codex."""

    _relevant = re.compile(
        rb'"payload":\{"type":"(?:task_started|task_complete|turn_aborted|token_count|thread_settings_applied)"'
    )
    _resets_us = 0  # the latest reset among the windows that are used up

    def _after(self, turn: Turn, entry: Settings) -> Turn:
        event = entry["payload"]
        at_us = instant_us(entry["timestamp"])
        match event["type"]:
            case "thread_settings_applied":
                mode = table(event, "thread_settings", "collaboration_mode").get("mode")
                return turn._replace(is_planning=mode == "plan")
            case "token_count":
                windows = (table(event, "rate_limits", name) for name in ("primary", "secondary"))
                resets = [
                    window.get("resets_at") or 0 for window in windows if window.get("used_percent", 0) >= 100
                ]
                self._resets_us = round(max(resets, default=0) * SECOND_US)
                return turn
            case "turn_aborted" if event.get("reason") == "interrupted":
                return turn.interrupted(at_us)
            case "task_complete" if not event.get("error"):
                return turn.finished(at_us, event.get("last_agent_message") or "")
            case "task_complete" if is_limit(table(event, "error").get("codex_error_info")):
                return turn.continued()._replace(stop="limited", resets_us=self._resets_us)
        return turn.continued()
