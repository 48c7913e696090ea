"""Read from a conversation's transcript whether its user has chosen a plan or read-only mode."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from tessera.agent_programs.record import table
from tessera.wake.sessions import claude, codex
from tessera.wake.sessions.transcripts import last_lines

FLUSH_POLL_SECONDS: Final = 0.05
FLUSH_POLLS_MAX: Final = 40
_CLAUDE_MESSAGE: Final = re.compile(r'"role":"(?:user|assistant)"')
_CLAUDE_MCP_CALL: Final = re.compile(r'"type":"tool_use","id":"[^"]*","name":"mcp__')
_CLAUDE_MODE: Final = re.compile(r'"permissionMode":|"type":"plan_mode')
_CLAUDE_NOTICES: Final = {"plan_mode": True, "plan_mode_reentry": True, "plan_mode_exit": False}
_CODEX_SETTINGS: Final = re.compile(r'"type":"(?:turn_context|thread_settings_applied)"')


def claude_is_planning(home: Path, session_id: str, sleep: Callable[[float], None]) -> bool:
    """Return True if Claude Code was in plan mode when its model made the MCP call that is running.

    Each prompt records the mode. A later switch is recorded with the next request to the model.
    """
    is_planning = False
    for path in claude.transcripts_of(home, session_id):
        _wait_for_call(path, sleep)
        for entry in _entries(path, _CLAUDE_MODE):
            is_planning = claude_plans_after(entry, is_planning)
    return is_planning


def claude_plans_after(entry: Mapping[str, Any], was_planning: bool) -> bool:
    """Return True if Claude Code is in plan mode after an entry of its transcript."""
    if entry.get("type") == "user" and "permissionMode" in entry:
        return bool(entry["permissionMode"] == "plan")
    return _CLAUDE_NOTICES.get(str(table(entry, "attachment").get("type")), was_planning)


def _wait_for_call(path: Path, sleep: Callable[[float], None]) -> None:
    """Wait until a transcript ends with an MCP call, because Claude Code writes it with a delay."""
    for _ in range(FLUSH_POLLS_MAX):
        last = next(filter(_CLAUDE_MESSAGE.search, reversed(list(last_lines(path)))), "")
        if _CLAUDE_MCP_CALL.search(last):
            return
        sleep(FLUSH_POLL_SECONDS)


def codex_is_read_only(home: Path, thread_id: str) -> bool:
    """Return True if a Codex conversation is in plan mode, or if its sandbox allows no writes."""
    path = codex.transcript(home, thread_id)
    settings = table({})
    for entry in _entries(path, _CODEX_SETTINGS) if path else ():
        payload = table(entry, "payload")
        settings = (
            payload if entry.get("type") == "turn_context" else table(payload, "thread_settings") or settings
        )
    files = table(settings, "permission_profile", "file_system")
    may_write = any(table(each).get("access") == "write" for each in files.get("entries", ()))
    is_confined = files.get("type") == "restricted" and not may_write
    return is_confined or table(settings, "collaboration_mode").get("mode") == "plan"


def _entries(path: Path, pattern: re.Pattern[str]) -> Iterator[dict[str, Any]]:
    """Yield the complete entries that match a pattern. A long turn's mode is far from the end of the file."""
    with suppress(OSError), path.open(encoding="utf-8", errors="replace") as file:
        for line in filter(pattern.search, file):
            with suppress(ValueError, RecursionError):
                yield dict(table(json.loads(line)))
