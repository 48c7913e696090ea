"""Agents' permission requests, and the rules that allow a request without asking a person.

Every command in a shell command line is checked. If the line uses syntax that is not known to be harmless, a
person is asked. The parser is tree-sitter-bash, because bashlex is unmaintained, GPL-licensed and fails on
quoted here-documents.
"""

from __future__ import annotations

import glob
import os
import re
import shlex
from collections.abc import Sequence
from copy import copy
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from msgspec import Struct

from tessera.core.purposes import Purpose, Subject
from tessera.core.text.safe_text import visible
from tessera.repository.permissions import paths

ALLOW = "allow"
ALWAYS = "always"
REFUSE = "refuse"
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
READS_FILES: Final = frozenset(("read", "search"))
CHANGES_FILES: Final = frozenset(("edit", "delete", "move"))
READ_ONLY_MODES: Final = frozenset(("plan", "read-only"))
_VERBS: Final = {"execute": "run", "other": "do", "switch_mode": "do"}
_SHELL_SYNTAX: Final = re.compile(r"[;&|<>`$\n]")
_INCOMPLETE: Final = "\nnote: the program's description is incomplete, so only a prompt answer can be used"
_TITLE_VERB: Final = re.compile(r"^(?:Edit|Fetch|Write) ")  # earlier releases matched a tool call's title
_URL: Final = re.compile(r"(\w+://[^/?#@\\\s]+)([/?#].*)?")


class Request(Struct, frozen=True):
    """An action that an agent wants to take.

    Attributes:
        kind: The type of action, such as "edit" or "execute". "spend" is a request for more budget.
        what: The command, the URL, the files or the tool's name.
        paths: The files that the action touches.
        is_our_tool: True for a call of one of Tessera's own tools.
        directory: Where a command starts, if that is not the worktree.
        details: The remaining input, such as a tool's arguments or a file's new text.
        is_complete: False if the agent program did not fully describe the action. An approval is then not
            reused for later requests that look the same.
        limit: For "spend", the amount and unit of the limit that was reached.
    """

    kind: str
    what: str
    paths: tuple[str, ...] = ()
    is_our_tool: bool = False
    directory: str = ""
    details: str = ""
    is_complete: bool = True
    limit: Subject | None = None

    @property
    def key(self) -> str:
        """A short label for the requested action, such as `execute make test`.

        Unlike `subject`, it omits details such as the directory, so different requests can have the same
        key.
        """
        return f"{self.kind} {self.what}"

    @property
    def purpose(self) -> Purpose:
        """The purpose of the question about this request."""
        return "budget" if self.kind == "spend" else "permission"

    @property
    def subject(self) -> Subject:
        """The facts that a person approves. An answer applies only to requests with the same subject."""
        if self.kind == "spend":
            return {"scope": "task", **(self.limit or {})}
        files = shlex.join(self.paths)
        facts = {
            "action": _VERBS.get(self.kind, self.kind),
            "what": self.what,
            "in": self.directory,
            "files": "" if files == self.what else files,
            "with": self.details,
            "incomplete": "" if self.is_complete else "incomplete",
        }
        return {name: _escaped(fact) for name, fact in facts.items() if fact}

    @property
    def question(self) -> str:
        """The question that asks a person to approve this request. It shows the whole subject."""
        if self.kind == "spend":
            return f"May the agent spend {self.what}?"
        subject = self.subject
        facts = "".join(f"\n{name}: {subject[name]}" for name in ("in", "files", "with") if name in subject)
        ending = _INCOMPLETE if "incomplete" in subject else ""
        return f"May the agent {subject['action']} this? {subject.get('what', '')}{facts}{ending}"

    @property
    def answer_schema(self) -> dict[str, list[str]]:
        """The JSON Schema of a person's answer: "allow", "always" or "refuse".

        "always" is not offered for a budget increase, or if the agent program left out details of the action,
        such as which files it changes.
        """
        is_reusable = self.is_complete and self.kind != "spend"
        return {"enum": [ALLOW, ALWAYS, REFUSE]} if is_reusable else ANSWER_SCHEMA


class Rules:
    """The actions that need no approval.

    These are reading and changing files in the agent's own worktree, calling Tessera's tools, and anything
    that matches one of the user's rules, such as `execute git *`.
    """

    def __init__(self, allowed: Sequence[str] = (), *, read_only: bool = False) -> None:
        """Parse the user's `allow` rules, such as `execute git *`. Raise `ValueError` if one is invalid.

        By default, the agent may edit files in its worktree without asking. With `read_only`, edits need a
        rule or a person's approval.
        """
        self._read_only = read_only
        self._rules = [_parse_rule(rule) for rule in allowed]

    def allow(self, request: Request, worktree: str, attachments: Path | None = None) -> bool:
        """Return True if the agent may take the action in `request` without asking a person.

        `attachments` is the directory with its task's files, which it may read.
        """
        if attachments is not None:
            extended = copy(self)
            extended._rules = [*self._rules, ("read", f"{glob.escape(str(attachments.resolve()))}/*")]
            return extended.allow(request, worktree)
        kind = request.kind
        patterns = self._patterns(request.kind)
        root = Path(worktree).resolve()
        if request.is_our_tool or kind == "think" or "*" in patterns:
            return True
        if not request.is_complete:
            return False
        if kind in READS_FILES | CHANGES_FILES:
            files = [paths.resolve(root, path) for path in request.paths]
            return bool(files or kind == "search") and all(self._may_use(kind, file, root) for file in files)
        if request.what in patterns:
            return True
        if kind == "execute":
            return self._may_run(request, root)
        if kind == "fetch" and "://" in request.what:
            return any(_matches_url(request.what, _TITLE_VERB.sub("", pattern)) for pattern in patterns)
        is_plain = not _SHELL_SYNTAX.search(request.what)
        return is_plain and any(fnmatchcase(request.what, pattern) for pattern in patterns)

    def _patterns(self, *kinds: str) -> list[str]:
        return [pattern for kind, pattern in self._rules if kind in (ALL, *kinds)]

    def _may_use(self, kind: str, path: Path, root: Path) -> bool:
        writes = kind in CHANGES_FILES
        if not (writes and self._read_only) and paths.needs_no_approval(path, root, writes):
            return True
        name = paths.shown(path, root)
        for rule_pattern in self._patterns(kind, "read" if kind in READS_FILES else "edit"):
            pattern = os.path.expanduser(_TITLE_VERB.sub("", rule_pattern))
            if pattern == "*" or (os.path.isabs(pattern) == os.path.isabs(name) and _covers(pattern, name)):
                return True
        return False

    def _may_run(self, request: Request, root: Path) -> bool:
        from tessera.repository.permissions.command_lines import CommandLine  # loads the parser

        patterns = self._patterns("execute")
        # Files outside the worktree that the program has noticed, perhaps in a directory that only it knows.
        stays_inside = all(self._may_use("read", paths.resolve(root, path), root) for path in request.paths)
        line = CommandLine(
            root,
            lambda command: any(command == pattern or _covers(pattern, command, " ") for pattern in patterns),
            lambda path, writes: stays_inside and self._may_use("edit" if writes else "read", path, root),
        )
        return line.is_allowed(request.what, request.directory)


def _parse_rule(rule: str) -> tuple[str, str]:
    kind, _, pattern = rule.strip().partition(" ")
    if kind != ALL and kind not in KINDS:
        raise ValueError(f"the rule {rule!r} must start with a kind of action: all, {', '.join(KINDS)}")
    return kind, pattern.strip() or "*"


def _covers(pattern: str, text: str, separator: str = "/") -> bool:
    """Return True if `text` matches the glob `pattern`, or the pattern without its trailing wildcard.

    For example, `make *` also matches `make`, and `/tmp/*` also matches `/tmp`.
    """
    return fnmatchcase(text, pattern) or fnmatchcase(text, pattern.removesuffix(f"{separator}*"))


def _matches_url(url: str, pattern: str) -> bool:
    """Return True if `url` matches the glob `pattern`.

    The host and the path are matched separately, so a wildcard in the host cannot match part of the path.
    """
    actual = _URL.fullmatch(url)
    wanted = _URL.fullmatch(pattern if "://" in pattern else f"https://{pattern}")
    if actual is None or wanted is None or not fnmatchcase(actual[1], wanted[1]):
        return False
    return fnmatchcase(actual[2] or "/", wanted[2] or ("*" if pattern.endswith("*") else "/"))


def _escaped(text: str) -> str:
    """Quote `text` as a shell `$'...'` string if it has line breaks or control characters.

    This makes those characters visible to the person who reads a permission request.
    """
    if text.isprintable() and not text.startswith("$'"):
        return text
    lines = (visible(line.replace("\\", "\\\\")) for line in text.split("\n"))
    # Write `\n` as well as a real line break, in case the text is later displayed on one line.
    return "$'" + "\\n\n  ".join(lines) + "'"
