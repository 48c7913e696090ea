"""The command line that starts each agent program as a live session."""

from __future__ import annotations

import json
import os
import shlex
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from tessera.agent_programs.claude import CLAUDE
from tessera.agent_programs.codex import CODEX
from tessera.agent_programs.opencode import OPENCODE
from tessera.swarm.git.checkout import Checkout
from tessera.swarm.runners.live import claude_hook
from tessera.swarm.runners.live.claude import STATUS_LINE
from tessera.swarm.runners.permissions import TOOL_SERVER
from tessera.swarm.workspace import agent_settings
from tessera.wake.sessions.opencode import SERVER_KEY

GREETING: Final = (
    "I started this session with Tessera. It sends you my tasks as messages that begin with the words"
    " Tessera wake in brackets. Follow the instructions in each of them."
)
_CODEX_SANDBOX: Final = "workspace-write"
_OPENCODE_SETTINGS: Final = "OPENCODE_CONFIG_CONTENT"

Command = tuple[list[str], dict[str, str]]  # a command line and its additional environment variables


@dataclass(frozen=True)
class LaunchOptions:
    """The options of a session's program. None of them is written to the user's settings."""

    checkout: Checkout
    scratch: Path
    output: Path  # a directory that the program can write to
    worktree: Path
    caches: Sequence[str]  # directories outside the worktree that builds write to
    tools: Sequence[str]  # the command of the MCP server
    tools_env: Mapping[str, str]
    allow: Sequence[str]
    mode: str | None
    model: str | None


def _claude(options: LaunchOptions) -> Command:
    """Return a command with Tessera's tools and a hook that applies the `allow` rules."""
    hook = [sys.executable, "-P", "-m", claude_hook.__name__, str(options.worktree), *options.allow]
    status_line = shlex.quote(str(options.output / STATUS_LINE))
    settings: dict[str, Any] = {
        "hooks": {"PermissionRequest": [{"hooks": [{"type": "command", "command": shlex.join(hook)}]}]},
        "statusLine": {"type": "command", "command": f"cat > {status_line}"},
        "disabledMcpjsonServers": ["tessera"],  # added by `tessera mcp install`; it would cause a prompt
    }
    server = {"command": options.tools[0], "args": options.tools[1:], "env": options.tools_env}
    tools = options.scratch / "tools.json"
    tools.write_text(json.dumps({"mcpServers": {TOOL_SERVER: server}}))
    return [
        "claude",
        "--settings",
        json.dumps(settings),
        "--mcp-config",
        str(tools),
        "--permission-mode",
        options.mode or "default",
        "--append-system-prompt",
        GREETING,
        *CLAUDE.model_arguments(options.model),
    ], {}


def _codex(options: LaunchOptions) -> Command:
    """Return a command with Tessera's tools and a first message, without which Codex accepts no wake.

    Codex runs without its daemon, which would outlive the session.
    """
    server = {
        "command": options.tools[0],
        "args": options.tools[1:],
        "env_vars": list(options.tools_env),
        "default_tools_approval_mode": "approve",
    }
    table = ", ".join(f"{name} = {json.dumps(value, ensure_ascii=False)}" for name, value in server.items())
    sandbox = options.mode or _CODEX_SANDBOX
    writable = options.caches if sandbox == _CODEX_SANDBOX else ()
    return [
        "codex",
        "--no-daemon",
        "--sandbox",
        sandbox,
        *(f"--add-dir={directory}" for directory in writable),
        "--config",
        f"mcp_servers.{TOOL_SERVER}={{{table}}}",
        *CODEX.model_arguments(options.model),
        *agent_settings.trust_arguments(CODEX.name, options.checkout, options.worktree),
        f"{GREETING} For now, only say that you are ready.",
    ], dict(options.tools_env)


def _opencode(options: LaunchOptions) -> Command:
    """Return a command with Tessera's tools, and a password that keeps other users off the server."""
    password = os.environ.setdefault(SERVER_KEY, os.urandom(16).hex())
    settings = json.loads(os.environ.get(_OPENCODE_SETTINGS) or "{}")
    server = {"type": "local", "command": options.tools, "environment": options.tools_env}
    settings.setdefault("mcp", {})[TOOL_SERVER] = server
    agent = ("--agent", options.mode) if options.mode else ()
    command = ["opencode", "--port", "0", *agent, *OPENCODE.model_arguments(options.model)]
    return command, {_OPENCODE_SETTINGS: json.dumps(settings), SERVER_KEY: password}


COMMANDS: Final[Mapping[str, Callable[[LaunchOptions], Command]]] = {
    CLAUDE.name: _claude,
    CODEX.name: _codex,
    OPENCODE.name: _opencode,
}
