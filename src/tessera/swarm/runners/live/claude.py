"""Claude Code as a live session. Its transcript tells what it does, and its status line what that costs."""

from __future__ import annotations

import json
import shlex
import sys
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any

from tessera.swarm.runners.live import claude_hook
from tessera.swarm.runners.live.activity import GREETING, Activity, NewLines, Setup
from tessera.swarm.runners.live.terminal import Terminal
from tessera.swarm.runners.permissions import TOOL_SERVER
from tessera.triage.costs import TOKENS
from tessera.wake.sessions import claude
from tessera.wake.sessions.session import Session


class Claude:
    """One run of it."""

    def __init__(self, setup: Setup) -> None:
        self._setup = setup
        self._status_line = setup.scratch / "status-line.json"
        self._status_line.unlink(missing_ok=True)
        self._lines = NewLines()
        self._counted: dict[str, Counter[str]] = {}  # by message: it has a line for each of its parts
        self._usd = 0.0

    def command(self) -> tuple[list[str], dict[str, str]]:
        """With the tools, and a hook that allows what the rules allow."""
        setup = self._setup
        hook = [sys.executable, "-P", "-m", claude_hook.__name__, str(setup.worktree), *setup.allow]
        settings = {
            "hooks": {"PermissionRequest": [{"hooks": [{"type": "command", "command": shlex.join(hook)}]}]},
            "statusLine": {"type": "command", "command": f"cat > {shlex.quote(str(self._status_line))}"},
            "disabledMcpjsonServers": ["tessera"],  # of `tessera mcp install`: it would stop to ask about it
        }
        server = {"command": setup.tools[0], "args": setup.tools[1:], "env": setup.tools_env}
        tools = setup.scratch / "tools.json"
        tools.write_text(json.dumps({"mcpServers": {TOOL_SERVER: server}}))
        return [
            "claude",
            "--settings",
            json.dumps(settings),
            "--mcp-config",
            str(tools),
            "--permission-mode",
            setup.mode or "default",
            "--append-system-prompt",
            GREETING,
        ], {}

    def read(self, session: Session, terminal: Terminal, activity: Activity) -> None:
        """The transcripts of agents that it has started count for tokens alone."""
        now = next((one for one in claude.find([Path(session.home)]) if one.pid == session.pid), None)
        activity.status = "unknown" if now is None else now.status
        for path in claude.transcripts(now or session):
            for line in self._lines.of(path):
                _follow(line, activity)
                self._count(line, activity)
            for other in path.with_suffix("").glob("subagents/*.jsonl"):
                for line in self._lines.of(other):
                    self._count(line, activity)
        with suppress(OSError, ValueError, LookupError, TypeError):  # it is being written
            usd = json.loads(self._status_line.read_bytes())["cost"]["total_cost_usd"]
            activity.usd = (activity.usd or 0) + (usd - self._usd if usd >= self._usd else usd)
            self._usd = usd

    def _count(self, line: Any, activity: Activity) -> None:
        match line:
            case {"type": "assistant", "message": {"id": str(message), "usage": dict(usage)}}:
                tokens = Counter({name: usage.get(name) or 0 for name in TOKENS})
                activity.tokens += tokens - self._counted.get(message, Counter())
                self._counted[message] = tokens


def _follow(line: Any, activity: Activity) -> None:
    match line:
        case {"type": "user", "message": {"content": content}}:
            activity.prompted(str(content))
        case {"type": "assistant", "isApiErrorMessage": True, "message": {"content": [{"text": str(text)}]}}:
            activity.error = text
        case {"type": "assistant", "message": {"model": str(model), "content": list(parts)}}:
            activity.model = model
            for part in parts:
                match part:
                    case {"type": "text", "text": str(text)}:
                        activity.last_words, activity.error = text, ""
                    case {"type": "tool_use", "name": str(name), "input": given}:
                        activity.called(name, given)
