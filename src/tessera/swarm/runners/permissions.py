"""What an agent asks to be allowed, and the rules for what needs no answer of a person."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, Final

from msgspec import Struct

ALLOW, REFUSE = "allow", "refuse"
ANSWER_SCHEMA: Final = {"enum": [ALLOW, REFUSE]}
ALL: Final = "all"
# The MCP server of a session. `tessera mcp install` enters another one, which must not take its place.
TOOL_SERVER: Final = "tessera_task"
OUR_TOOLS: Final = f"mcp__{TOOL_SERVER}__"
KINDS: Final = (
    "read", "edit", "delete", "move", "search", "execute", "think", "fetch", "switch_mode", "other",
)  # fmt: skip
_HARMLESS: Final = frozenset(("read", "search", "think"))
_CHANGES_FILES: Final = frozenset(("edit", "delete", "move"))
# With one of these a command may hold a second one, which no pattern for the first should let through.
_JOINS_COMMANDS: Final = re.compile(r"[;&|<>`\n]|\$\(")
_SHELLS: Final = frozenset(("sh", "bash", "zsh", "dash"))


class Request(Struct, frozen=True):
    """One thing that an agent wants to do: its kind by the protocol, a command or a title, and the files that
    it is about.
    """

    kind: str
    what: str
    paths: tuple[str, ...] = ()
    is_our_tool: bool = False

    @property
    def key(self) -> str:
        """The same for the same thing, whenever it is asked for."""
        return f"{self.kind} {self.what}"

    @property
    def question(self) -> str:
        """How a person is asked."""
        if self.kind == "spend":
            return f"May the agent spend {self.what}?"
        verb = "run" if self.kind == "execute" else self.kind if self.kind != "other" else "do"
        files = ", ".join(path for path in self.paths if path not in self.what)
        return f"May the agent {verb} this? {self.what}" + (f" ({files})" if files else "")


class Rules:
    """What is allowed without a question: reading, changes to files in the agent's own worktree, Tessera's
    tools, and what the user has named, such as `execute git *`.
    """

    def __init__(self, allowed: Sequence[str] = ()) -> None:
        """Raises ValueError for a rule that allows nothing."""
        self._rules = [_parsed(rule) for rule in allowed]

    def allow(self, request: Request, worktree: str) -> bool:
        """Whether nobody has to be asked."""
        if request.is_our_tool or request.kind in _HARMLESS:
            return True
        if request.kind in _CHANGES_FILES and request.paths:
            home = Path(worktree).resolve()
            if all(Path(home, path).resolve().is_relative_to(home) for path in request.paths):
                return True
        return any(_matches(kind, pattern, request) for kind, pattern in self._rules)


def request_of(tool_call: Any) -> Request:
    """The request behind a tool call of the protocol."""
    given = tool_call.raw_input if isinstance(tool_call.raw_input, dict) else {}
    name = tool_call.name or ""
    return Request(
        kind=tool_call.kind or "other",
        what=_command(given.get("command")) or tool_call.title or name or "something that it does not name",
        paths=tuple(place.path for place in tool_call.locations or ()),
        is_our_tool=name.startswith(OUR_TOOLS),
    )


def _command(given: Any) -> str:
    """A command without the shell that a program puts around it."""
    words = given
    if isinstance(given, str):
        try:
            words = shlex.split(given)
        except ValueError:
            return given
    if not isinstance(words, list) or not all(isinstance(word, str) for word in words):
        return ""
    if len(words) == 3 and Path(words[0]).name in _SHELLS and words[1] in ("-c", "-lc"):
        return str(words[2])
    return given if isinstance(given, str) else shlex.join(words)


def _parsed(rule: str) -> tuple[str, str]:
    kind, _, pattern = rule.strip().partition(" ")
    if kind != ALL and kind not in KINDS:
        raise ValueError(f"{rule!r} begins with no kind of action: all, {', '.join(KINDS)}")
    return kind, pattern.strip() or "*"


def _matches(kind: str, pattern: str, request: Request) -> bool:
    if kind not in (ALL, request.kind):
        return False
    if pattern in ("*", request.what):
        return True
    if request.kind == "execute" and _JOINS_COMMANDS.search(request.what):
        return False
    return fnmatchcase(request.what, pattern)
