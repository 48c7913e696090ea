"""Turn what an agent program reports about a tool call into a permission request.

Programs such as Claude Code and Codex report tool calls through the Agent Client Protocol, each with its own
fields. `ToolCall.request` reduces them to the `Request` that `rules` judges, or that a person is asked about.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from msgspec import Struct

from tessera.repository.permissions.paths import resolve, shown
from tessera.repository.permissions.rules import CHANGES_FILES, OUR_TOOLS, READS_FILES, Request

_SHELLS: Final = frozenset(
    directory + name
    for directory in ("", "/bin/", "/usr/bin/", "/usr/local/bin/")
    for name in ("sh", "bash", "zsh", "dash")
)
_PATH_FIELDS: Final = ("file_path", "notebook_path", "filePath", "path")
_DIRECTORY_FIELDS: Final = ("cwd", "workdir", "directory")
# Input that the request shows in another form, or that does not change what an action touches.
_OMITTED: Final = {
    "execute": ("command", *_DIRECTORY_FIELDS, "description", "timeout", "run_in_background"),
    "fetch": ("url", "prompt", "format", "timeout"),
    **dict.fromkeys(READS_FILES | CHANGES_FILES, (*_PATH_FIELDS, "filepath", "parentDir", "offset", "limit")),
}
_OPENCODE_DIRECTORY_FIELDS: Final = frozenset(("parentDir", "directories"))
_CODEX_MCP_FIELDS: Final = frozenset(("server", "tool", "arguments"))
_CODEX_EDIT_TITLE: Final = "Edit files"


class ToolCall(Struct):
    """The details of an agent's tool call, accumulated from the agent program's messages.

    A later permission request may give only the call's id, so these details are kept to describe the call.
    """

    kind: str = "other"
    title: str = ""
    name: str = ""
    raw_input: dict[str, Any] = {}
    locations: list[str] = []
    diffs: list[tuple[str, str]] = []  # each file's path and new text
    texts: list[str] = []
    allowed: Request | None = None

    @property
    def command(self) -> str:
        """The command that the call runs, or "". Gemini CLI sends only a title."""
        return _command(self.raw_input.get("command")) if self.raw_input else self.title

    def merge(self, update: Any) -> None:
        """Update this record from an Agent Client Protocol tool call message or permission request."""
        if update.kind not in (None, "other"):
            self.kind = update.kind
        self.title = update.title or self.title
        self.name = update.name or _name_in(update.field_meta) or self.name
        if update.raw_input is not None:
            self._merge_input(
                update.raw_input if isinstance(update.raw_input, dict) else {"": update.raw_input}
            )
        self.locations += [location.path for location in update.locations or ()]
        content = update.content or ()
        self.diffs = [(part.path, part.new_text) for part in content if part.type == "diff"] or self.diffs
        texts = [getattr(part.content, "text", "") for part in content if part.type == "content"]
        self.texts = texts or self.texts

    def allow(self, request: Request) -> None:
        """Remember that `request` was allowed, in case opencode asks again about the same tool call."""
        if request.kind != "other" and _OPENCODE_DIRECTORY_FIELDS & self.raw_input.keys():
            self.allowed = request

    def is_allowed(self, request: Request) -> bool:
        """Return True if `request` repeats a request that was already allowed for this tool call.

        opencode can ask twice about one action, and the user should have to answer only once.
        """
        return self.allowed is not None and self.allowed.key == request.key

    def _merge_input(self, new_input: dict[str, Any]) -> None:
        earlier = self.raw_input.get("command")
        self.raw_input |= new_input
        later = new_input.get("command")
        if isinstance(later, str) and _words(later) == [earlier]:
            self.raw_input["command"] = earlier  # Codex's adapter has left it quoted

    def request(self, worktree: str) -> Request:
        """Return the permission request that describes this tool call, with paths relative to `worktree`."""
        root = Path(worktree).resolve()
        raw = self.raw_input
        kind = self.kind
        name = self.name
        if kind == "execute" and not name.startswith("mcp__") and raw.keys() == _CODEX_MCP_FIELDS:
            name = f"mcp__{raw['server']}__{raw['tool']}"
            raw = {"arguments": raw["arguments"]}
        command = self.command
        if name.startswith("mcp__") or (kind == "execute" and not command):
            kind = "other"
        files = self._files(kind, root)
        rest = {key: value for key, value in raw.items() if key not in _OMITTED.get(kind, ())}
        if kind == "execute":
            start = resolve(root, next(iter(_strings(raw, _DIRECTORY_FIELDS)), "."))
            directory = "" if start == root else shown(start, root)
            outside = tuple(file for file in files if Path(file).is_absolute() and file != directory)
            return Request(kind, command, outside, directory=directory, details=_json(rest))
        if kind in READS_FILES | CHANGES_FILES and files:
            what = shlex.join(files)
        elif kind == "fetch" and isinstance(raw.get("url"), str):
            what = raw["url"]
        else:
            what = name if name.startswith("mcp__") else self.title or name
        if not raw and kind not in READS_FILES:
            title = [self.title] if kind == "other" and self.title not in ("", what) else []
            rest = {"text": [*title, *self.texts, *(text for _, text in self.diffs)]}
        return Request(
            kind,
            what or "something that it does not name",
            files,
            is_our_tool=name.startswith(OUR_TOOLS),
            details=_json(rest if any(rest.values()) or raw else {}),
            is_complete=bool(what) and (kind not in CHANGES_FILES or self._names_every_change(files)),
        )

    def _files(self, kind: str, root: Path) -> tuple[str, ...]:
        named = [*self.locations, *(path for path, _ in self.diffs)]
        if kind in READS_FILES | CHANGES_FILES:
            named += _strings(self.raw_input, _PATH_FIELDS)
        if self.name == "Glob":
            named += _strings(self.raw_input, ("pattern",))
        if kind in READS_FILES | CHANGES_FILES and len(set(named)) > 1:  # opencode adds the file's directory
            named = [path for path in named if path != self.raw_input.get("parentDir")]
        return tuple(dict.fromkeys(shown(resolve(root, path), root) for path in named if path))

    def _names_every_change(self, files: tuple[str, ...]) -> bool:
        """Return True if `files` is known to list every file that this tool call changes.

        Codex gives the destination of a move only in the diff, and it omits very large diffs. If a diff is
        missing, the list may be incomplete.
        """
        if self.title == _CODEX_EDIT_TITLE and len(dict(self.diffs)) < len(set(self.locations)):
            return False
        return bool(files)


def _name_in(meta: Any) -> str:
    """Return the tool's name from the metadata of Gemini CLI or Qwen Code."""
    match meta:
        case {"gemini-cli": {"mcp": {"server_name": str(server), "tool_name": str(tool)}}}:
            return f"mcp__{server}__{tool}"
        case {"toolName": str(name)}:
            return name
    return ""


def _command(raw: Any) -> str:
    """Return a tool call's command as a string, without a wrapper such as `bash -lc '...'`."""
    argv = raw
    if isinstance(raw, str):
        words = _words(raw)
        argv = words if shlex.join(words) == raw else []  # otherwise the outer shell may expand something
    if not isinstance(argv, list) or not all(isinstance(word, str) for word in argv):
        return ""
    if len(argv) == 3 and argv[0] in _SHELLS and argv[1] in ("-c", "-lc"):
        return str(argv[2])
    return raw if isinstance(raw, str) else shlex.join(argv)


def _words(command: str) -> list[str]:
    try:
        return shlex.split(command)
    except ValueError:
        return []


def _strings(raw: Mapping[str, Any], fields: tuple[str, ...]) -> list[str]:
    return [raw[field] for field in fields if isinstance(raw.get(field), str)]


def _json(value: Mapping[str, Any]) -> str:
    return json.dumps(value, ensure_ascii=False, sort_keys=True) if value else ""
