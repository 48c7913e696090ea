"""Read and edit the permission rules that the set-up adds to the settings of Claude Code and opencode.

The rules make a program ask before it runs a command that decides for the user, such as `tessera accept`.
Codex has no such rules, so its shell can never decide. Claude Code also gets permission to use the MCP tools.
Its rules are in the local settings of the main checkout, which also apply in subdirectories and worktrees.
"""

from __future__ import annotations

import json
import subprocess
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from tessera.agent_programs.claude import CLAUDE
from tessera.agent_programs.opencode import OPENCODE
from tessera.agent_programs.record import table
from tessera.core.documents.agent_files import edited_json, json_object, text_of, with_json
from tessera.core.errors import InvalidRequest
from tessera.core.locations.repository_store import Repository, repository_of
from tessera.team.setup.set_up_record import CHECKOUT_FILES, Before

PATTERNS: Final = ("*tessera *answer *", "*tessera accept *", "*tessera review *", "*tessera resume *")
CLAUDE_FILE: Final = Path(".claude/settings.local.json")
# These match the shell tools of versions 1 and 2. Without `*`, they would replace the user's `"bash": "ask"`.
OPENCODE_SHELLS: Final = ("bash*", "shell*")
# These apply even in the default mode, where a model approves commands, and when permissions are bypassed.
CLAUDE_ASK_RULES: Final = tuple(f"Bash({pattern})" for pattern in PATTERNS)
_OPENCODE_ASKS: Final = dict.fromkeys(PATTERNS, "ask")


def asks_before(program: str, command: str, directory: Path) -> bool:
    """Return True if the settings of the repository in `directory` make `program` ask about `command`."""
    repository = repository_of(directory)
    patterns = [each for each in PATTERNS if fnmatchcase(command, each)]
    with suppress(InvalidRequest, OSError):  # the program cannot read such a file either
        return repository is not None and any(_has_rule(program, repository, each) for each in patterns)
    return False


def _has_rule(program: str, repository: Repository, pattern: str) -> bool:
    if program == CLAUDE.name:
        permissions = table(json_object(repository.main / CLAUDE_FILE), "permissions")
        return f"Bash({pattern})" in (permissions.get("ask") or ())
    if program == OPENCODE.name:
        settings = json_object(repository.root / CHECKOUT_FILES[program])
        return all(table(settings, "permission", shell).get(pattern) == "ask" for shell in OPENCODE_SHELLS)
    return False


def is_claude_file_tracked(checkout: Path) -> bool:
    """Return True if git tracks the settings, so that a rule would reach everyone who has the repository."""
    command = ["git", "ls-files", str(CLAUDE_FILE)]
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


def opencode_text_with(text: str) -> str:
    """Return the text of opencode's settings with the rule, which comes last and so takes precedence."""
    settings = json.loads(text)
    permission = settings.get("permission", {})
    rules = permission if isinstance(permission, dict) else {"*": permission}
    own = {shell: table(rules, shell) | _OPENCODE_ASKS for shell in OPENCODE_SHELLS}
    return edited_json(text, settings | {"permission": rules | own})


def opencode_text_without(text: str) -> str:
    """Undo `opencode_text_with`."""
    settings = json.loads(text.strip() or "{}")
    rules = table(settings, "permission")
    kept = {
        tool: rule for tool, rule in rules.items() if tool not in OPENCODE_SHELLS or rule != _OPENCODE_ASKS
    }
    if kept == rules:
        return text
    settings["permission"] = kept
    if not settings["permission"]:
        del settings["permission"]
    return edited_json(text, settings) if settings.keys() - {"$schema"} else "{}\n"  # opencode adds that key
