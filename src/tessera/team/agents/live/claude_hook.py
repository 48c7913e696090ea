"""The `PermissionRequest` hook for Claude Code when it runs as an interactive agent.

It approves requests that match the `allow` rules from `swarm.toml`, and leaves all others to the user. Its
arguments are the agent's worktree, followed by the rules.
"""

from __future__ import annotations

import json
import sys
from typing import Final

from tessera.repository.permissions.rules import READ_ONLY_MODES, Rules
from tessera.repository.permissions.tool_calls import ToolCall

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


def main(worktree: str, *allowed: str) -> None:
    """Approve the permission request on stdin if an `allowed` rule matches. Otherwise print nothing."""
    event = json.load(sys.stdin)
    tool = event["tool_name"]
    arguments = event["tool_input"]
    directory = {"cwd": event["cwd"]} if tool == "Bash" and "cwd" in event else {}
    call = ToolCall(_KINDS.get(tool, "other"), name=tool, raw_input=arguments | directory)
    rules = Rules(allowed, read_only=event.get("permission_mode") in READ_ONLY_MODES)
    if tool != _QUESTION_TOOL and rules.allow(call.request(worktree), worktree):
        json.dump(_ALLOWED, sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
