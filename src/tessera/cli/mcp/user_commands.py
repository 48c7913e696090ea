"""The rule with which opencode asks before it runs a command that decides for the user."""

from __future__ import annotations

import json
from typing import Final

from tessera.agent_programs.record import table
from tessera.core.documents.json_editing import edited
from tessera.team.setup.ask_rules import OPENCODE_SHELLS, PATTERNS

_OPENCODE_ASKS: Final = dict.fromkeys(PATTERNS, "ask")


def opencode_text_with(text: str) -> str:
    """Return the text of opencode's settings with the rule, which comes last and so takes precedence."""
    settings = json.loads(text)
    permission = settings.get("permission", {})
    rules = permission if isinstance(permission, dict) else {"*": permission}
    own = {shell: table(rules, shell) | _OPENCODE_ASKS for shell in OPENCODE_SHELLS}
    return edited(text, settings | {"permission": rules | own})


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
    return edited(text, settings) if settings.keys() - {"$schema"} else "{}\n"  # opencode adds that key
