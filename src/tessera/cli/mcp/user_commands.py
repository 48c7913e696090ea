"""The commands that decide for the user, and the rule with which opencode asks before it runs one.

Codex needs no rule, because its sandbox keeps commands from writing to the store in `.git`.
"""

from __future__ import annotations

import json
from typing import Final

from tessera.agent_programs.record import table
from tessera.core.documents.json_editing import edited

PATTERNS: Final = ("*tessera *answer *", "*tessera accept *", "*tessera review *", "*tessera resume *")
# opencode matches this key with `bash`. That key itself would replace the user's `"bash": "ask"`.
_SHELL: Final = "bash*"


def opencode_text_with(text: str) -> str:
    """Return the text of opencode's settings with the rule, which comes last and so takes precedence."""
    settings = json.loads(text)
    permission = settings.get("permission", {})
    rules = permission if isinstance(permission, dict) else {"*": permission}
    own = {**table(rules, _SHELL), **dict.fromkeys(PATTERNS, "ask")}
    return edited(text, settings | {"permission": rules | {_SHELL: own}})


def opencode_text_without(text: str) -> str:
    """Undo `opencode_text_with`."""
    settings = json.loads(text.strip() or "{}")
    if table(settings, "permission", _SHELL) != dict.fromkeys(PATTERNS, "ask"):
        return text
    del settings["permission"][_SHELL]
    if not settings["permission"]:
        del settings["permission"]
    return edited(text, settings) if settings.keys() - {"$schema"} else "{}\n"  # opencode adds that key
