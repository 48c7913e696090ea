"""opencode as a live session. Activity comes from its HTTP server."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import Any, Final

from tessera.swarm.runners.live.activity import Activity, Screen
from tessera.wake.sessions import opencode
from tessera.wake.sessions.session import Session

RETRIES: Final = 2  # an error from the model is reported after this many retries
_INTERRUPTED: Final = "MessageAbortedError"


class Opencode:
    """One run of opencode."""

    def __init__(self, output: Path) -> None:
        self._counted: set[str] = set()
        self._is_drawn = False

    def read(self, session: Session, screen: Screen, activity: Activity) -> None:
        """Read the latest messages, and count the usage of each only once."""
        self._is_drawn = self._is_drawn or screen.is_drawn()
        if not self._is_drawn:  # the server is ready earlier, but the screen would miss the conversation
            return
        activity.status, messages = opencode.last_messages(session)
        for message in messages:
            match message:
                case {"info": {"role": "user"}, "parts": parts}:
                    activity.record_prompt(str(parts))
                case {"info": dict(info), "parts": list(parts)}:
                    _apply(info, parts, activity)
                    self._count(info, activity)
        if activity.status == "busy":  # opencode retries forever
            activity.error = opencode.retried_error(session, RETRIES)

    def _count(self, info: dict[str, Any], activity: Activity) -> None:
        if info.get("time", {}).get("completed") and info["id"] not in self._counted:
            self._counted.add(info["id"])
            tokens = info.get("tokens", {})
            activity.tokens += Counter(
                {f"{name}_tokens": tokens.get(name, 0) for name in ("input", "output", "total")}
            )
            if info.get("cost"):
                activity.usd = (activity.usd or 0) + info["cost"]


def _apply(info: dict[str, Any], parts: list[Any], activity: Activity) -> None:
    activity.model = info.get("modelID", "")
    for part in parts:
        match part:
            case {"type": "text", "text": str(text)}:
                activity.final_message = text
            case {"type": "tool", "tool": str(name), "state": {"input": arguments}}:
                activity.record_tool_call(name, arguments)
    match info:
        case {"error": {"name": name, "data": {"message": str(text)}}} if name != _INTERRUPTED:
            activity.error = text
