"""Read the activity of an interactive Claude Code session from its transcript and status line."""

from __future__ import annotations

import json
import re
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from tessera.queue.jobs.token_counts import TOKENS
from tessera.team.agents.live.activity import Activity, JsonLinesTail, Screen
from tessera.team.agents.live.events import Events
from tessera.wake.sessions import claude
from tessera.wake.sessions.session import Session

STATUS_LINE: Final = "status-line.json"
_CLAUDE_EXIT_CODE: Final = re.compile(r"Exit code (\d{1,3})\b\n?")


class Claude:
    """Reads the status, messages and usage of one running Claude Code process."""

    def __init__(self, output: Path) -> None:
        self._status_line = output / STATUS_LINE
        self._lines = JsonLinesTail()
        self._counted: dict[str, Counter[str]] = {}  # by message id, since a message spans several lines
        self._usd = 0.0

    def read(self, session: Session, screen: Screen, activity: Activity) -> None:
        """Update `activity` from the new lines of Claude Code's transcript.

        Subagents' tokens are counted too, but their messages are ignored.
        """
        current = next(
            (found for found in claude.find([Path(session.home)]) if found.pid == session.pid), None
        )
        activity.status = "unknown" if current is None else current.status
        for path in claude.transcripts(current or session):
            for line in self._lines.read(path):
                _apply_claude_line(line, activity)
                _add_claude_events(line, activity.events)
                self._count(line, activity)
            for subagent in path.with_suffix("").glob("subagents/*.jsonl"):
                for line in self._lines.read(subagent):
                    self._count(line, activity)
        with suppress(OSError, ValueError, LookupError, TypeError):  # the file is incomplete
            usd = json.loads(self._status_line.read_bytes())["cost"]["total_cost_usd"]
            activity.usd = (activity.usd or 0) + (usd - self._usd if usd >= self._usd else usd)
            self._usd = usd

    def _count(self, line: Any, activity: Activity) -> None:
        match line:
            case {"type": "assistant", "message": {"id": str(message), "usage": dict(usage)}}:
                tokens = Counter({name: usage.get(name) or 0 for name in TOKENS})
                activity.tokens += tokens - self._counted.get(message, Counter())
                self._counted[message] = tokens


def _apply_claude_line(line: Any, activity: Activity) -> None:
    match line:
        case {"type": "user", "message": {"content": content}}:
            activity.record_prompt(str(content))
        case {"attachment": {"type": "queued_command", "prompt": content}}:  # it arrived during a turn
            activity.record_prompt(str(content))
        case {"type": "assistant", "isApiErrorMessage": True, "message": {"content": [{"text": str(text)}]}}:
            activity.error = text
            activity.error_code = str(line.get("error"))
        case {"type": "assistant", "message": {"model": str(model), "content": list(parts)}}:
            activity.model = model
            for part in parts:
                match part:
                    case {"type": "text", "text": str(text)}:
                        activity.final_message = text
                        activity.error = ""
                    case {"type": "tool_use", "name": str(name), "input": arguments}:
                        activity.record_tool_call(name, arguments)


def _add_claude_events(line: Any, events: Events) -> None:
    match line:
        case {"type": "user" | "assistant" as role, "message": {"content": str() | list() as content}}:
            for part in [{"type": "text", "text": content}] if isinstance(content, str) else content:
                match part:
                    case {"type": "text", "text": str(text)}:
                        events.add("prompt" if role == "user" else "message", text)
                    case {"type": "thinking", "thinking": str(text)}:
                        events.add("thought", text)
                    case {"type": "tool_use", "name": str(name), "input": arguments}:
                        events.add_call(part.get("id"), name, arguments)
                    case {"type": "tool_result", "tool_use_id": call, "content": result}:
                        _add_claude_result(call, result, bool(part.get("is_error")), events)


def _add_claude_result(call: object, result: Any, is_error: bool, events: Events) -> None:
    """Add a tool call's result to `events`. For a failed command, also parse its exit code."""
    if is_error and isinstance(result, str) and (code := _CLAUDE_EXIT_CODE.match(result)):
        events.add_result(call, result[code.end() :], int(code[1]))
    else:
        events.add_result(call, result, failed=is_error)
