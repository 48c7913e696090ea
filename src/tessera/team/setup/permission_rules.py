"""The rules with which Claude Code uses an MCP server's tools without asking, but asks before it decides.

They belong in the local settings of the main checkout, which also apply in subdirectories and worktrees.
"""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Final

from tessera.agent_programs.record import table
from tessera.core.documents.agent_files import json_object, text_of, with_json
from tessera.core.errors import InvalidRequest
from tessera.team.setup.ask_rules import CLAUDE_FILE, PATTERNS
from tessera.team.setup.set_up_record import Before

FILE: Final = CLAUDE_FILE
# These apply even in the default mode, where a model approves commands, and when permissions are bypassed.
CLAUDE_ASK_RULES: Final = tuple(f"Bash({pattern})" for pattern in PATTERNS)


def is_claude_file_tracked(checkout: Path) -> bool:
    """Return True if git tracks the settings, so that a rule would reach everyone who has the repository."""
    command = ["git", "ls-files", str(FILE)]
    return bool(subprocess.run(command, cwd=checkout, capture_output=True, check=False).stdout)  # noqa: S603


def claude_settings_before(path: Path, name: str) -> Before | None:
    """Describe the settings in `path`. Return None if they already allow the server `name`."""
    settings = json_object(path)
    if f"mcp__{name}" in _claude_rules(path):
        return None
    blank_text = text_of(path) if path.exists() and not settings else None
    return Before("permissions" in settings, "allow" in table(settings, "permissions"), blank_text)


def claude_text_with(path: Path, name: str) -> str:
    """Return the text of the settings with the rules for the server `name`."""
    settings = json_object(path)
    if claude_settings_before(path, name):
        settings["permissions"] = table(settings, "permissions") | {
            "allow": [*_claude_rules(path), f"mcp__{name}"]
        }
    asked = _claude_rules(path, "ask")
    settings["permissions"]["ask"] = [*asked, *(rule for rule in CLAUDE_ASK_RULES if rule not in asked)]
    return with_json(path, settings)


def claude_text_without(path: Path, name: str, earlier: Before | None, *, keeps_asking: bool) -> str | None:
    """Return the text of the settings without the rules, or None if the file existed only for them.

    `earlier` is None if the user has allowed the server. Set `keeps_asking` if another server remains.
    """
    settings = json_object(path)
    permissions = settings.get("permissions", {})
    if not keeps_asking and (asked := _claude_rules(path, "ask")):
        permissions["ask"] = [rule for rule in asked if rule not in CLAUDE_ASK_RULES]
        if not permissions["ask"]:
            del permissions["ask"]
    if earlier is None or claude_settings_before(path, name):
        return with_json(path, settings)
    permissions["allow"].remove(f"mcp__{name}")
    if not (permissions["allow"] or earlier.has_allow):
        del permissions["allow"]
    if not (permissions or earlier.has_permissions):
        del settings["permissions"]
    return with_json(path, settings) if settings else earlier.blank_text


def _claude_rules(path: Path, kind: str = "allow") -> list[object]:
    permissions = json_object(path).get("permissions", {})
    rules = permissions.get(kind, []) if isinstance(permissions, dict) else None
    if not isinstance(rules, list):
        raise InvalidRequest(f"{path}: permissions.{kind} must be a list of rules; fix the file by hand")
    return rules
