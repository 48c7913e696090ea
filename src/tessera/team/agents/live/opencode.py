"""Read the activity of an interactive opencode session from its HTTP server."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import Any, Final

from tessera.agent_programs.record import table
from tessera.queue.transcripts.models import EntryKind
from tessera.team.agents.live.activity import Activity, Screen
from tessera.team.agents.live.events import Events
from tessera.wake.sessions import opencode
from tessera.wake.sessions.session import Session

OPENCODE_RETRIES: Final = 2  # an error from the model is reported after this many retries


class Opencode:
    """Reads the status, messages and usage of one running opencode process."""

    def __init__(self, output: Path) -> None:
        self._counted: set[str] = set()
        self._recorded: set[tuple[object, str]] = set()  # the ids of parts, and what was recorded of each
        self._is_drawn = False

    def read(self, session: Session, screen: Screen, activity: Activity) -> None:
        """Update `activity` from opencode's latest messages, counting each message's usage only once."""
        self._is_drawn = self._is_drawn or screen.is_drawn()
        if not self._is_drawn:  # the server is ready earlier, but the screen would miss the conversation
            return
        activity.status, messages = opencode.last_messages(session)
        for message in messages:
            match message:
                case {"info": {"role": "user"}, "parts": parts}:
                    activity.record_prompt(str(parts))
                    self._add_events(parts, "prompt", activity.events)
                case {"info": dict(info), "parts": list(parts)}:
                    _apply_opencode_message(info, parts, activity)
                    self._count(info, activity)
                    self._add_events(parts, "message", activity.events)
        if activity.status == "busy":  # opencode retries forever
            activity.error = opencode.retried_error(session, OPENCODE_RETRIES)
            activity.error_code = ""

    def _add_events(self, parts: list[Any], kind: EntryKind, events: Events) -> None:
        """Add the completed `parts` of an opencode message (text, reasoning, tool calls) to `events`.

        Parts that an earlier poll already added are skipped.
        """
        for part in parts:
            match part:
                case {"type": "text" | "reasoning" as type_, "text": str(text)}:
                    if (kind == "prompt" or table(part, "time").get("end")) and self._is_new(part, "text"):
                        events.add(kind if type_ == "text" else "thought", text)
                case {"type": "tool", "tool": str(name), "state": {"status": status, **state}}:
                    if status != "pending" and self._is_new(part, "call"):
                        events.add_call(part.get("id"), name, state.get("input"))
                    if status in ("completed", "error") and self._is_new(part, "result"):
                        code = table(state, "metadata").get("exit")
                        result = state.get("output") or state.get("error")
                        code = code if isinstance(code, int) else None
                        events.add_result(part.get("id"), result, code, failed=status == "error")

    def _is_new(self, part: dict[str, Any], what: str) -> bool:
        is_new = (part.get("id"), what) not in self._recorded
        self._recorded.add((part.get("id"), what))
        return is_new

    def _count(self, info: dict[str, Any], activity: Activity) -> None:
        if info.get("time", {}).get("completed") and info["id"] not in self._counted:
            self._counted.add(info["id"])
            tokens = info.get("tokens", {})
            activity.tokens += Counter(
                {f"{name}_tokens": tokens.get(name, 0) for name in ("input", "output", "total")}
            )
            if info.get("cost"):
                activity.usd = (activity.usd or 0) + info["cost"]


def _apply_opencode_message(info: dict[str, Any], parts: list[Any], activity: Activity) -> None:
    activity.model = info.get("modelID", "")
    for part in parts:
        match part:
            case {"type": "text", "text": str(text)}:
                activity.final_message = text
            case {"type": "tool", "tool": str(name), "state": {"input": arguments}}:
                activity.record_tool_call(name, arguments)
    match info:
        case {"error": {"name": name, "data": {"message": str(text), **data}}} if (
            name != opencode.INTERRUPTED
        ):
            activity.error = text
            code = data.get("statusCode") or ("retryable" if data.get("isRetryable") else name)
            activity.error_code = str(code)
