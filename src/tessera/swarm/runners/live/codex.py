"""Codex as a live session. Its transcript tells what it does, and its terminal's title when it asks."""

from __future__ import annotations

import json
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from tessera.swarm.runners.live.activity import GREETING, Activity, NewLines, Setup
from tessera.swarm.runners.live.terminal import Terminal
from tessera.swarm.runners.permissions import TOOL_SERVER
from tessera.wake.sessions import codex
from tessera.wake.sessions.session import Session, Status

_ASKS: Final = "Action Required"


class Codex:
    """One run of it. It runs its turns itself: Codex's server would outlive the session."""

    def __init__(self, setup: Setup) -> None:
        self._setup = setup
        self._lines = NewLines()
        self._status: Status = "unknown"
        self._paths: dict[str, Path | None] = {}  # by conversation
        self._counted: dict[str, Counter[str]] = {}

    def command(self) -> tuple[list[str], dict[str, str]]:
        """With the tools, and a first message: before one it takes no wakes."""
        setup = self._setup
        server = {
            "command": setup.tools[0],
            "args": setup.tools[1:],
            "env_vars": list(setup.tools_env),
            "default_tools_approval_mode": "approve",
        }
        table = ", ".join(
            f"{name} = {json.dumps(value, ensure_ascii=False)}" for name, value in server.items()
        )
        return [
            "codex",
            "--no-daemon",
            "--sandbox",
            setup.mode or "workspace-write",
            "--config",
            f"mcp_servers.{TOOL_SERVER}={{{table}}}",
            f"{GREETING} For now, only say that you are ready.",
        ], dict(setup.tools_env)

    def read(self, session: Session, terminal: Terminal, activity: Activity) -> None:
        """A conversation without a transcript waits for a first message from a person."""
        name = session.session_id
        path = self._paths[name] = self._paths.get(name) or codex.transcript(Path(session.home), name)
        if path is None:
            activity.status = "unknown"
            return
        for line in self._lines.of(path):
            self._follow(name, line.get("payload"), activity)
        activity.status = "blocked" if self._status == "busy" and _ASKS in terminal.title() else self._status

    def _follow(self, conversation: str, event: Any, activity: Activity) -> None:
        match event:
            case {"type": "task_started"}:
                self._status = "busy"
            case {"type": "task_complete"}:
                self._status, activity.last_words = "idle", event.get("last_agent_message") or ""
                activity.error = (event.get("error") or {}).get("message", "")
            case {"type": "turn_aborted"}:  # it holds wakes back until the person has sent something
                self._status = "blocked"
            case {"type": "message", "role": "user", "content": content}:
                activity.prompted(str(content))
            case {"type": "function_call" | "custom_tool_call", "name": str(name)}:
                given = None
                with suppress(ValueError):
                    given = json.loads(event.get("arguments", ""))
                activity.called(name, given)
            case {"type": "token_count", "info": {"total_token_usage": dict(usage)}}:
                tokens = Counter({name: number for name, number in usage.items() if isinstance(number, int)})
                activity.tokens += tokens - self._counted.get(conversation, Counter())
                self._counted[conversation] = tokens
            case {"thread_settings": {"model": str(model)}}:
                activity.model = model
