"""The rule with which Claude Code uses an MCP server's tools without asking.

It belongs in the local settings of the main checkout, which also apply in subdirectories and worktrees.
"""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Final

from msgspec import Struct

from tessera.agent_programs.record import table
from tessera.core.documents.agent_files import json_object, text_of, with_json
from tessera.core.errors import InvalidRequest

FILE: Final = Path(".claude/settings.local.json")


class Before(Struct, frozen=True):
    """What the settings had before the rule was added, and must still have after it is removed."""

    has_permissions: bool
    has_allow: bool
    blank_text: str | None  # of a file without settings


def is_tracked(checkout: Path) -> bool:
    """Return True if git tracks the settings, so that a rule would reach everyone who has the repository."""
    command = ["git", "ls-files", str(FILE)]
    return bool(subprocess.run(command, cwd=checkout, capture_output=True, check=False).stdout)  # noqa: S603


def before(path: Path, name: str) -> Before | None:
    """Describe the settings in `path`. Return None if they already allow the server `name`."""
    settings = json_object(path)
    if f"mcp__{name}" in _rules(path):
        return None
    blank_text = text_of(path) if path.exists() and not settings else None
    return Before("permissions" in settings, "allow" in table(settings, "permissions"), blank_text)


def text_with(path: Path, name: str) -> str:
    """Return the text of the settings with the rule for the server `name`."""
    settings = json_object(path)
    if before(path, name):
        settings["permissions"] = table(settings, "permissions") | {"allow": [*_rules(path), f"mcp__{name}"]}
    return with_json(path, settings)


def text_without(path: Path, name: str, earlier: Before) -> str | None:
    """Return the text of the settings without the rule, or None if the file existed only for the rule."""
    if before(path, name):
        return text_of(path)
    settings = json_object(path)
    permissions = settings["permissions"]
    permissions["allow"].remove(f"mcp__{name}")
    if not (permissions["allow"] or earlier.has_allow):
        del permissions["allow"]
    if not (permissions or earlier.has_permissions):
        del settings["permissions"]
    return with_json(path, settings) if settings else earlier.blank_text


def _rules(path: Path) -> list[object]:
    permissions = json_object(path).get("permissions", {})
    rules = permissions.get("allow", []) if isinstance(permissions, dict) else None
    if not isinstance(rules, list):
        raise InvalidRequest(f"{path}: permissions.allow must be a list of rules; fix the file by hand")
    return rules
