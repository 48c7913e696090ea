"""Say in a few words what an agent's tool call does, for a task's progress."""

from __future__ import annotations

import re
from pathlib import PurePath
from typing import Final

from tessera.repository.permissions.tool_calls import ToolCall

_VERBS: Final = {"read": "reading", "edit": "editing", "delete": "deleting", "move": "moving"}
# A program and its subcommands, after any `cd` and variables.
_PROGRAM: Final = re.compile(
    r"\s*(?:cd \S+ *(?:&&|;)\s*|\w+=\S* +)*(?:\S*/)?([\w.+-]+(?: [a-z][\w:-]*(?!\S)){0,2})"
)


def activity_of(call: ToolCall) -> str:
    """Return a phrase such as "running npm test". The transcript has the whole command."""
    if call.name.startswith("mcp__"):
        return f"using the tool {call.name.rpartition('__')[2]}"
    if call.kind == "execute":
        description = call.raw_input.get("description")
        if isinstance(description, str) and description.strip():
            return " ".join(description.split())
        program = _PROGRAM.match(call.command or call.title)
        return f"running {program[1] if program else 'a command'}"
    if call.kind in _VERBS and (paths := [*call.locations, *(path for path, _ in call.diffs)]):
        return f"{_VERBS[call.kind]} {PurePath(paths[0]).name}"
    return "searching" if call.kind == "search" else call.title
