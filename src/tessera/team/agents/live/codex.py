"""Read the activity of an interactive Codex session from its transcript and terminal title.

The title is used only to detect that Codex is waiting for the user's approval.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from tessera.core.failures.account_errors import code_of
from tessera.repository.transcript.tool_calls import text_of
from tessera.team.agents.live.activity import Activity, JsonLinesTail, Screen
from tessera.team.agents.live.events import Events
from tessera.wake.sessions import codex
from tessera.wake.sessions.session import Session, Status

_CODEX_PROMPT_TITLE: Final = "Action Required"
_CODEX_COMMAND_HEADER: Final = re.compile(r"(?:Chunk ID|Exit code|Wall time):.*?\nOutput:\n?", re.DOTALL)
_CODEX_EXIT_CODE: Final = re.compile(r"(?:exited with code|Exit code:) (-?\d{1,3})")


class Codex:
    """Reads the status, messages and usage of one running Codex process."""

    def __init__(self, output: Path) -> None:
        self._lines = JsonLinesTail()
        self._status: Status = "unknown"
        self._paths: dict[str, Path | None] = {}  # by conversation
        self._counted: dict[str, Counter[str]] = {}

    def read(self, session: Session, screen: Screen, activity: Activity) -> None:
        """Update `activity` from the new lines of Codex's transcript.

        The transcript does not exist until the first message is sent. Until then, the status is "unknown".
        """
        name = session.session_id
        path = self._paths[name] = self._paths.get(name) or codex.transcript(Path(session.home), name)
        if path is None:
            activity.status = "unknown"
            return
        for line in self._lines.read(path):
            self._apply(name, line.get("payload"), activity)
            _add_codex_events(line.get("payload"), activity.events)
        activity.status = (
            "blocked" if self._status == "busy" and _CODEX_PROMPT_TITLE in screen.title() else self._status
        )

    def _apply(self, conversation: str, event: Any, activity: Activity) -> None:
        match event:
            case {"type": "task_started"}:
                self._status = "busy"
            case {"type": "task_complete"}:
                self._status = "idle"
                activity.final_message = event.get("last_agent_message") or ""
                error = event.get("error") or {}
                activity.error = error.get("message", "")
                activity.error_code = code_of(error.get("codex_error_info"))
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


def _add_codex_events(event: Any, events: Events) -> None:
    match event:
        case {"type": "message", "role": "user" | "assistant" as role, "content": content}:
            events.add("prompt" if role == "user" else "message", text_of(content))
        case {"type": "reasoning", "summary": [_, *_] as summary}:
            events.add("thought", text_of(summary))
        case {"type": "function_call" | "custom_tool_call", "name": str(name)}:
            arguments = event.get("arguments") or event.get("input")
            with suppress(ValueError, TypeError):
                arguments = json.loads(arguments)
            events.add_call(event.get("call_id"), name, arguments)
        case {"type": "function_call_output" | "custom_tool_call_output", "output": output}:
            text = text_of(output)
            code = None
            if header := _CODEX_COMMAND_HEADER.match(text):
                text = text[header.end() :]
                code = _CODEX_EXIT_CODE.search(header[0])
            events.add_result(event.get("call_id"), text, int(code[1]) if code else None)
