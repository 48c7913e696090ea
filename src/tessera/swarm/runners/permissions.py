"""Agents' permission requests, and the rules that allow a request without asking a person."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, Final

from msgspec import Struct

ALLOW, ALWAYS, REFUSE = "allow", "always", "refuse"
ANSWER_SCHEMA: Final = {"enum": [ALLOW, REFUSE]}
ALL: Final = "all"
# The name of a session's MCP server. It differs from the one that `tessera mcp install` configures.
TOOL_SERVER: Final = "tessera_task"
OUR_TOOLS: Final = f"mcp__{TOOL_SERVER}__"
KINDS: Final = (
    "read",
    "edit",
    "delete",
    "move",
    "search",
    "execute",
    "think",
    "fetch",
    "switch_mode",
    "other",
)
_HARMLESS: Final = frozenset(("read", "search", "think"))
_CHANGES_FILES: Final = frozenset(("edit", "delete", "move"))
# Shell syntax that can add a second command, which a pattern for the first must not allow.
_JOINS_COMMANDS: Final = re.compile(r"[;&|<>`\n]|\$\(")
_SHELLS: Final = frozenset(("sh", "bash", "zsh", "dash"))


class Request(Struct, frozen=True):
    """An action that an agent wants to take: its ACP tool kind, its command or title, and its files."""

    kind: str
    what: str
    paths: tuple[str, ...] = ()
    is_our_tool: bool = False

    @property
    def key(self) -> str:
        """The key under which the decision is stored. It is equal for repeated requests."""
        return f"{self.kind} {self.what}"

    @property
    def question(self) -> str:
        """The question that a person is asked."""
        if self.kind == "spend":
            return f"May the agent spend {self.what}?"
        verb = "run" if self.kind == "execute" else self.kind if self.kind != "other" else "do"
        files = ", ".join(path for path in self.paths if path not in self.what)
        return f"May the agent {verb} this? {self.what}" + (f" ({files})" if files else "")


class Rules:
    """The actions that need no approval.

    These are reading, changing files in the agent's own worktree, calling Tessera's tools, and anything that
    matches one of the user's rules, such as `execute git *`.
    """

    def __init__(self, allowed: Sequence[str] = ()) -> None:
        """Parse the user's rules. Raise `ValueError` if one is invalid."""
        self._rules = [_parse_rule(rule) for rule in allowed]

    def allow(self, request: Request, worktree: str) -> bool:
        """Return True if the request needs no approval."""
        if request.is_our_tool or request.kind in _HARMLESS:
            return True
        if request.kind in _CHANGES_FILES and request.paths:
            root = Path(worktree).resolve()
            if all(Path(root, path).resolve().is_relative_to(root) for path in request.paths):
                return True
        return any(_matches(kind, pattern, request) for kind, pattern in self._rules)


def request_of(tool_call: Any) -> Request:
    """Convert an ACP tool call to a request."""
    raw = tool_call.raw_input if isinstance(tool_call.raw_input, dict) else {}
    name = tool_call.name or ""
    return Request(
        kind=tool_call.kind or "other",
        what=_command(raw.get("command")) or tool_call.title or name or "something that it does not name",
        paths=tuple(location.path for location in tool_call.locations or ()),
        is_our_tool=name.startswith(OUR_TOOLS),
    )


def _command(raw: Any) -> str:
    """Return a command without the shell invocation that the program wrapped it in."""
    argv = raw
    if isinstance(raw, str):
        try:
            argv = shlex.split(raw)
        except ValueError:
            return raw
    if not isinstance(argv, list) or not all(isinstance(word, str) for word in argv):
        return ""
    if len(argv) == 3 and Path(argv[0]).name in _SHELLS and argv[1] in ("-c", "-lc"):
        return str(argv[2])
    return raw if isinstance(raw, str) else shlex.join(argv)


def _parse_rule(rule: str) -> tuple[str, str]:
    kind, _, pattern = rule.strip().partition(" ")
    if kind != ALL and kind not in KINDS:
        raise ValueError(f"the rule {rule!r} must start with a kind of action: all, {', '.join(KINDS)}")
    return kind, pattern.strip() or "*"


def _matches(kind: str, pattern: str, request: Request) -> bool:
    if kind not in (ALL, request.kind):
        return False
    if pattern in ("*", request.what):
        return True
    if request.kind == "execute" and _JOINS_COMMANDS.search(request.what):
        return False
    return fnmatchcase(request.what, pattern)
