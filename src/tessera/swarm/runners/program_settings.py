"""Read the user's settings for an agent program, and derive the ones that make opencode ask."""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from tessera.agent_programs.opencode import INLINE_SETTINGS, OPENCODE, SETTINGS_FILE
from tessera.agent_programs.record import AgentProgram, Settings, table

_STRING: Final = r'("(?:[^"\\]|\\.)*")'
_COMMENT: Final = re.compile(rf"{_STRING}|//[^\n]*|/\*.*?\*/", re.DOTALL)
_TRAILING_COMMA: Final = re.compile(rf"{_STRING}|,(?=\s*[}}\]])")
_ASSIGNMENT: Final = re.compile(r"""^(?:export +)?(\w+)=["']?([^\s"']*)""", re.MULTILINE)
# `*_*` matches the tools of MCP servers.
_OPENCODE_ASKS_FOR: Final = ("bash", "edit", "webfetch", "websearch", "*_*")
_OPENCODE_EDITS: Final = ("write", "patch")


def read(program: AgentProgram, environ: Mapping[str, str]) -> Settings:
    """Return the user's own settings. A project's are left out, because agents can change them."""
    files = [program.config_directory(environ) / name for name in program.settings_files]
    layers = [read_file(file) for file in files]
    if program is OPENCODE:
        layers += [read_file(Path(environ.get(SETTINGS_FILE, ""))), parse(environ.get(INLINE_SETTINGS, ""))]
    return merged(*layers)


def variables(program: AgentProgram, settings: Settings, environ: Mapping[str, str]) -> dict[str, str]:
    """Return the environment as the program sees it, with the variables that its settings define."""
    from_file = dict(_ASSIGNMENT.findall(_text(program.config_directory(environ) / ".env")))
    return {**from_file, **environ, **{name: str(value) for name, value in table(settings, "env").items()}}


def asking_opencode(
    environ: Mapping[str, str], project: Path, tool_server: str, mode: str | None
) -> dict[str, str]:
    """Return the variables that make opencode ask wherever the user has no rule. By default it never asks.

    The last matching rule wins, and new rules are appended, so they would override the user's `deny` rules.
    A key that is also in the `tools` table moves to the front instead. `NAME *` matches the same tool as
    `NAME`, and does not replace the user's entry.
    """
    rules = {f"{tool} *": "ask" for tool in _OPENCODE_ASKS_FOR if (tool, mode) != ("edit", "plan")}
    rules[f"{tool_server}_* *"] = "allow"
    in_project = (read_file(project / name) for name in OPENCODE.settings_files[1:])
    for tool, is_enabled in table(merged(read(OPENCODE, environ), *in_project), "tools").items():
        key = "edit *" if tool in _OPENCODE_EDITS else f"{tool} *"
        previous = rules.pop(key, "ask")
        rules[key] = previous if is_enabled else "deny"
    added = {"tools": dict.fromkeys(rules, True), "permission": rules}
    return {INLINE_SETTINGS: json.dumps(merged(added, parse(environ.get(INLINE_SETTINGS, ""))))}


def read_file(file: Path) -> Settings:
    """Return the table in a JSON or TOML file, or an empty one if the file is missing or invalid."""
    return parse(_text(file), is_toml=file.suffix == ".toml")


def parse(text: str, *, is_toml: bool = False) -> Settings:
    """Return the table in a text, or an empty one if the text is invalid. JSON may have comments."""
    try:
        if is_toml:
            return tomllib.loads(text)
        return table(json.loads(_TRAILING_COMMA.sub(r"\1", _COMMENT.sub(r"\1", text))))
    except ValueError:
        return {}


def merged(*layers: Settings) -> Settings:
    """Merge tables recursively. Later values override earlier ones."""
    result: Settings = {}
    for layer in layers:
        for key, value in layer.items():
            result[key] = merged(table(result, key), value) if isinstance(value, dict) else value
    return result


def _text(file: Path) -> str:
    try:
        return file.read_text(errors="replace")
    except OSError:
        return ""
