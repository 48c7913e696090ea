"""opencode as a live session. Activity comes from its HTTP server."""

from __future__ import annotations

import json
import os
from collections import Counter
from typing import Any, Final

from tessera.agent_programs.opencode import OPENCODE
from tessera.swarm.runners.live.activity import Activity, LaunchOptions
from tessera.swarm.runners.live.terminal import Terminal
from tessera.swarm.runners.permissions import TOOL_SERVER
from tessera.wake.sessions import opencode
from tessera.wake.sessions.session import Session

RETRIES: Final = 2  # an error from the model is reported after this many retries
_SETTINGS: Final = "OPENCODE_CONFIG_CONTENT"
_INTERRUPTED: Final = "MessageAbortedError"


class Opencode:
    """One run of opencode."""

    def __init__(self, options: LaunchOptions) -> None:
        self._options = options
        self._counted: set[str] = set()
        self._is_drawn = False

    def command(self) -> tuple[list[str], dict[str, str]]:
        """Return a command with Tessera's tools, and a password that keeps other users off the server."""
        options = self._options
        password = os.environ.setdefault(opencode.SERVER_KEY, os.urandom(16).hex())
        settings = json.loads(os.environ.get(_SETTINGS) or "{}")
        server = {"type": "local", "command": options.tools, "environment": options.tools_env}
        settings.setdefault("mcp", {})[TOOL_SERVER] = server
        agent = ("--agent", options.mode) if options.mode else ()
        command = ["opencode", "--port", "0", *agent, *OPENCODE.model_arguments(options.model)]
        return command, {_SETTINGS: json.dumps(settings), opencode.SERVER_KEY: password}

    def read(self, session: Session, terminal: Terminal, activity: Activity) -> None:
        """Read the latest messages, and count the usage of each only once."""
        self._is_drawn = self._is_drawn or "\n" in terminal.last_lines(2)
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
