"""The hook `PermissionRequest` of a live Claude Code: it allows what the rules allow, and leaves the rest to
a person. Its arguments are the session's worktree and the rules.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from typing import Any, Final

from tessera.swarm.runners.permissions import OUR_TOOLS, Request, Rules

_KINDS: Final = {
    "Read": "read", "Glob": "search", "Grep": "search", "Write": "edit", "Edit": "edit",
    "NotebookEdit": "edit", "Bash": "execute", "WebFetch": "fetch", "WebSearch": "fetch",
    "ExitPlanMode": "switch_mode",
}  # fmt: skip
_FOR_A_PERSON: Final = "AskUserQuestion"
_ALLOWED: Final = {
    "hookSpecificOutput": {"hookEventName": "PermissionRequest", "decision": {"behavior": "allow"}}
}


def request_of(tool: str, given: Mapping[str, Any]) -> Request:
    """The request behind a call of one of Claude Code's tools."""
    paths = tuple(given[name] for name in ("file_path", "notebook_path") if name in given)
    what = given.get("command") if tool == "Bash" else given.get("url")
    return Request(
        _KINDS.get(tool, "other"), what or " ".join([tool, *paths]), paths, tool.startswith(OUR_TOOLS)
    )


def main(worktree: str, *allowed: str) -> None:
    """Answer the request on standard input, or say nothing."""
    asked = json.load(sys.stdin)
    request = request_of(asked["tool_name"], asked["tool_input"])
    if asked["tool_name"] != _FOR_A_PERSON and Rules(allowed).allow(request, worktree):
        json.dump(_ALLOWED, sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
