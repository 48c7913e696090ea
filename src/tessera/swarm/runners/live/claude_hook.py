"""The `PermissionRequest` hook of a live Claude Code session.

It approves requests that match the `allow` rules and leaves all others to the user. Its arguments are the
session's worktree, followed by the rules.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from typing import Any, Final

from tessera.swarm.runners.permissions import OUR_TOOLS, Request, Rules

_KINDS: Final = {
    "Read": "read",
    "Glob": "search",
    "Grep": "search",
    "Write": "edit",
    "Edit": "edit",
    "NotebookEdit": "edit",
    "Bash": "execute",
    "WebFetch": "fetch",
    "WebSearch": "fetch",
    "ExitPlanMode": "switch_mode",
}
_QUESTION_TOOL: Final = "AskUserQuestion"
_ALLOWED: Final = {
    "hookSpecificOutput": {"hookEventName": "PermissionRequest", "decision": {"behavior": "allow"}}
}


def request_of(tool: str, arguments: Mapping[str, Any]) -> Request:
    """Convert a call of a Claude Code tool to a permission request."""
    paths = tuple(arguments[name] for name in ("file_path", "notebook_path") if name in arguments)
    subject = arguments.get("command") if tool == "Bash" else arguments.get("url")
    return Request(
        _KINDS.get(tool, "other"), subject or " ".join([tool, *paths]), paths, tool.startswith(OUR_TOOLS)
    )


def main(worktree: str, *allowed: str) -> None:
    """Approve the request on stdin if the rules allow it. Otherwise print nothing."""
    event = json.load(sys.stdin)
    request = request_of(event["tool_name"], event["tool_input"])
    if event["tool_name"] != _QUESTION_TOOL and Rules(allowed).allow(request, worktree):
        json.dump(_ALLOWED, sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
