"""opencode as a live session. Its server tells what it does."""

from __future__ import annotations

import json
import os
from collections import Counter
from typing import Any, Final

from tessera.swarm.runners.live.activity import Activity, Setup
from tessera.swarm.runners.live.terminal import Terminal
from tessera.swarm.runners.permissions import TOOL_SERVER
from tessera.wake.sessions import opencode
from tessera.wake.sessions.session import Session

RETRIES: Final = 2  # after which an error of the model counts
_SETTINGS: Final = "OPENCODE_CONFIG_CONTENT"
_INTERRUPTED: Final = "MessageAbortedError"


class Opencode:
    """One run of it."""

    def __init__(self, setup: Setup) -> None:
        self._setup = setup
        self._counted: set[str] = set()
        self._is_drawn = False

    def command(self) -> tuple[list[str], dict[str, str]]:
        """With the tools, and a server. Without a password every user of the machine could use that."""
        setup = self._setup
        password = os.environ.setdefault(opencode.SERVER_KEY, os.urandom(16).hex())
        settings = json.loads(os.environ.get(_SETTINGS) or "{}")
        server = {"type": "local", "command": setup.tools, "environment": setup.tools_env}
        settings.setdefault("mcp", {})[TOOL_SERVER] = server
        words = ["opencode", "--port", "0", *(("--agent", setup.mode) if setup.mode else ())]
        return words, {_SETTINGS: json.dumps(settings), opencode.SERVER_KEY: password}

    def read(self, session: Session, terminal: Terminal, activity: Activity) -> None:
        """The last messages are read each time, and counted once."""
        self._is_drawn = self._is_drawn or "\n" in terminal.last_lines(2)
        if not self._is_drawn:  # the server answers earlier, but the screen would not show the conversation
            return
        activity.status, messages = opencode.last_messages(session)
        for message in messages:
            match message:
                case {"info": {"role": "user"}, "parts": parts}:
                    activity.prompted(str(parts))
                case {"info": dict(about), "parts": list(parts)}:
                    _follow(about, parts, activity)
                    self._count(about, activity)
        if activity.status == "busy":  # it never gives up by itself
            activity.error = opencode.retried_error(session, RETRIES)

    def _count(self, about: dict[str, Any], activity: Activity) -> None:
        if about.get("time", {}).get("completed") and about["id"] not in self._counted:
            self._counted.add(about["id"])
            tokens = about.get("tokens", {})
            activity.tokens += Counter(
                {f"{name}_tokens": tokens.get(name, 0) for name in ("input", "output", "total")}
            )
            if about.get("cost"):
                activity.usd = (activity.usd or 0) + about["cost"]


def _follow(about: dict[str, Any], parts: list[Any], activity: Activity) -> None:
    activity.model = about.get("modelID", "")
    for part in parts:
        match part:
            case {"type": "text", "text": str(text)}:
                activity.last_words = text
            case {"type": "tool", "tool": str(name), "state": {"input": given}}:
                activity.called(name, given)
    match about:
        case {"error": {"name": name, "data": {"message": str(text)}}} if name != _INTERRUPTED:
            activity.error = text
