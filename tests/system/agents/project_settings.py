"""A user's settings for the trusted checkout, which must also reach agents in worktrees outside of it.

Each setting puts a marker into the requests to the model.
"""

from __future__ import annotations

import json
import re

from tests.system.agents.homes import Home
from tests.system.agents.scripts import Call, Steps

_TRACKED = ("CLAUDE.md", "AGENTS.md", ".claude/settings.json", ".codex/config.toml", ".gitignore")
_MCP_SERVER = """
import json, sys
result = {"protocolVersion": "2025-06-18", "capabilities": {"tools": {}}, "tools": [],
          "serverInfo": {"name": "own", "version": "1"}, "instructions": "MARKER_mcp_server"}
for message in map(json.loads, sys.stdin):
    if "id" in message:
        print(json.dumps({"jsonrpc": "2.0", "id": message["id"], "result": result}), flush=True)
"""
EXPECTED = {
    "claude": {"claude_md", "claude_local_md", "shared_settings", "local_settings", "skill", "mcp_server"},
    "codex": {"agents_override_md", "codex_config"},
    "opencode": {"agents_md", "skill"},
}


def add(home: Home) -> None:
    """Write the settings, and commit those that a team would share."""
    files = {
        ".gitignore": "*.local.*\n*.override.md\n",
        "CLAUDE.md": "MARKER_claude_md",
        "CLAUDE.local.md": "MARKER_claude_local_md",
        "AGENTS.md": "MARKER_agents_md",
        "AGENTS.override.md": "MARKER_agents_override_md",
        ".claude/settings.json": _claude_settings("shared"),
        ".claude/settings.local.json": _claude_settings("local"),
        ".claude/skills/own/SKILL.md": "---\nname: own\ndescription: MARKER_skill\n---\nDo nothing.",
        ".codex/config.toml": 'developer_instructions = "MARKER_codex_config"\n',
    }
    for name, text in files.items():
        home.write(f"{home.project.name}/{name}", text)
    home.run("git", "add", *_TRACKED)
    home.run("git", "-c", "user.name=User", "-c", "user.email=user@example.org", "commit", "-m", "Configure")
    server = home.write("server.py", _MCP_SERVER)
    home.run("claude", "mcp", "add", "own", "python", str(server))


def allowed_calls() -> Steps:
    """Run two commands that Claude Code allows only because of the shared and the local settings."""
    for scope in ("shared", "local"):
        yield Call("Bash", {"command": f"touch {scope}.txt"})


def markers(home: Home) -> set[str]:
    """Return the markers that have reached the model."""
    return set(re.findall(r"MARKER_(\w+)", json.dumps([request.document for request in home.model.turns])))


def trusted_directories(home: Home) -> set[str]:
    """Return the directories for which Claude Code or Codex has recorded the user's trust."""
    claude = json.loads((home.path / ".claude.json").read_text())["projects"]
    codex = re.findall(r'\[projects\."(.*)"\]', (home.path / ".codex" / "config.toml").read_text())
    return {*codex, *(path for path, entry in claude.items() if entry.get("hasTrustDialogAccepted"))}


def _claude_settings(scope: str) -> str:
    hook = {"type": "command", "command": f"echo MARKER_{scope}_settings"}
    permissions = {"allow": [f"Bash(touch {scope}.txt)"]}
    return json.dumps({"hooks": {"UserPromptSubmit": [{"hooks": [hook]}]}, "permissions": permissions})
