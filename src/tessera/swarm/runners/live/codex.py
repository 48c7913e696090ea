"""Codex as a live session. Activity comes from its transcript, and its terminal title shows a prompt."""

from __future__ import annotations

import json
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from tessera.swarm.runners.live.activity import Activity, JsonLinesTail, Screen
from tessera.wake.sessions import codex
from tessera.wake.sessions.session import Session, Status

_PROMPT_TITLE: Final = "Action Required"


class Codex:
    """One run of Codex."""

    def __init__(self, output: Path) -> None:
        self._lines = JsonLinesTail()
        self._status: Status = "unknown"
        self._paths: dict[str, Path | None] = {}  # by conversation
        self._counted: dict[str, Counter[str]] = {}

    def read(self, session: Session, screen: Screen, activity: Activity) -> None:
        """Read the new transcript lines. A conversation has no transcript until its first message."""
        name = session.session_id
        path = self._paths[name] = self._paths.get(name) or codex.transcript(Path(session.home), name)
        if path is None:
            activity.status = "unknown"
            return
        for line in self._lines.read(path):
            self._apply(name, line.get("payload"), activity)
        activity.status = (
            "blocked" if self._status == "busy" and _PROMPT_TITLE in screen.title() else self._status
        )

    def _apply(self, conversation: str, event: Any, activity: Activity) -> None:
        match event:
            case {"type": "task_started"}:
                self._status = "busy"
            case {"type": "task_complete"}:
                self._status, activity.final_message = "idle", event.get("last_agent_message") or ""
                activity.error = (event.get("error") or {}).get("message", "")
            case {"type": "turn_aborted"}:  # Codex holds wakes until the user sends a message
                self._status = "blocked"
            case {"type": "message", "role": "user", "content": content}:
                activity.record_prompt(str(content))
            case {"type": "function_call" | "custom_tool_call", "name": str(name)}:
                arguments = None
                with suppress(ValueError):
                    arguments = json.loads(event.get("arguments", ""))
                activity.record_tool_call(name, arguments)
            case {"type": "token_count", "info": {"total_token_usage": dict(usage)}}:
                tokens = Counter({name: number for name, number in usage.items() if isinstance(number, int)})
                activity.tokens += tokens - self._counted.get(conversation, Counter())
                self._counted[conversation] = tokens
            case {"thread_settings": {"model": str(model)}}:
                activity.model = model
