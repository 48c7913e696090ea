"""Read the user's settings for an agent program, and configure opencode to ask for permission."""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, Final

from tessera.agent_programs.opencode import INLINE_SETTINGS, OPENCODE, SETTINGS_FILE
from tessera.agent_programs.record import AgentProgram, Settings, table

_STRING: Final = r'("(?:[^"\\]|\\.)*")'
_COMMENT: Final = re.compile(rf"{_STRING}|//[^\n]*|/\*.*?\*/", re.DOTALL)
_TRAILING_COMMA: Final = re.compile(rf"{_STRING}|,(?=\s*[}}\]])")
_ASSIGNMENT: Final = re.compile(r"""^(?:export +)?(\w+)=["']?([^\s"']*)""", re.MULTILINE)
# `*_*` matches the tools of MCP servers.
_OPENCODE_ASKS_FOR: Final = ("bash", "edit", "webfetch", "websearch", "*_*")
_OPENCODE_EDITS: Final = ("write", "patch")
# These tools of version 2 never ask, and can run a project's set-up command or load other settings.
_OPENCODE_DENIES: Final = ("opencode_worktree_create", "opencode_session_move")
# The tools of version 2 that ask, each with the names that a rule may give it.
_OPENCODE_NAMES: Final = {
    "shell": ("shell", "bash"),
    "edit": ("edit",),
    "webfetch": ("webfetch",),
    "websearch": ("websearch",),
}
_Rule = tuple[str, str, Any]  # a tool, a pattern and an effect


def read(program: AgentProgram, environ: Mapping[str, str]) -> Settings:
    """Return the user's own settings for an agent program.

    Project-level settings are ignored, because agents can change them.
    """
    return merged(*_layers(program, environ))


def _layers(program: AgentProgram, environ: Mapping[str, str]) -> list[Settings]:
    files = [program.config_directory(environ) / name for name in program.settings_files]
    layers = [read_file(file) for file in files]
    if program is OPENCODE:
        layers += [read_file(Path(environ.get(SETTINGS_FILE, ""))), parse(environ.get(INLINE_SETTINGS, ""))]
    return layers


def variables(program: AgentProgram, settings: Settings, environ: Mapping[str, str]) -> dict[str, str]:
    """Return `environ` plus the variables that an agent program's settings and `.env` file define."""
    from_file = dict(_ASSIGNMENT.findall(_text(program.config_directory(environ) / ".env")))
    return {**from_file, **environ, **{name: str(value) for name, value in table(settings, "env").items()}}


def own_variables(
    program: AgentProgram, settings: Settings, environ: Mapping[str, str], model: str | None = None
) -> tuple[str, ...]:
    """Return globs for the variables in a program's settings that configure it, or log it in."""
    providers = program.providers(settings, variables(program, settings, environ), model)
    names = (name for provider in providers for name in (*provider.variables, *provider.credentials))
    return (*program.option_variables, *program.path_variables, *program.settings_variables, *names)


def asking_opencode(
    environ: Mapping[str, str], project: Path, tool_server: str, mode: str | None
) -> dict[str, str]:
    """Return environment variables that make opencode ask for permission before it uses a tool.

    By default opencode never asks. The user's own permission rules still take precedence.
    """
    rules: Settings = {f"{tool} *": "ask" for tool in _OPENCODE_ASKS_FOR if (tool, mode) != ("edit", "plan")}
    rules[f"{tool_server}_* *"] = "allow"
    in_project = (read_file(project / name) for name in OPENCODE.settings_files[1:])
    for tool, is_enabled in table(merged(read(OPENCODE, environ), *in_project), "tools").items():
        key = "edit *" if tool in _OPENCODE_EDITS else f"{tool} *"
        previous = rules.pop(key, "ask")
        rules[key] = previous if is_enabled else "deny"
    rules |= {f"{tool} *": "deny" for tool in _OPENCODE_DENIES}
    rules["shell *"] = "ask"
    users_rules = list(_own_rules(environ, project))
    for tool in _OPENCODE_NAMES:
        if rules.get(f"{tool} *") == "ask":
            rules[f"{tool} *"] = _asking_first(tool, users_rules)
    # In opencode the last matching rule wins, so ours must come before the user's. Listing a rule under
    # `tools` moves it to the front. The key `NAME *` matches the tool without replacing the user's `NAME`.
    added = {"tools": dict.fromkeys(rules, True), "permission": rules}
    return {INLINE_SETTINGS: json.dumps(merged(added, parse(environ.get(INLINE_SETTINGS, ""))))}


def _asking_first(tool: str, own: list[_Rule]) -> Settings:
    """Return a rule that asks about `tool`, followed by the user's `own` rules for it.

    They are repeated because version 2 applies our settings after all of the user's.
    """
    rules = {"*": "ask"}
    for name, pattern, effect in own:
        if any(fnmatchcase(each, name.removesuffix(" *")) for each in _OPENCODE_NAMES[tool]):
            rules.pop(pattern, None)  # the order matters
            rules[pattern] = effect
    return rules


def _own_rules(environ: Mapping[str, str], project: Path) -> Iterator[_Rule]:
    """Yield the user's permission rules for opencode in order, from the formats of both versions."""
    *user_layers, inline = _layers(OPENCODE, environ)
    directories = (project, project / ".opencode")
    in_project = [read_file(each / name) for each in directories for name in OPENCODE.settings_files[1:]]
    for settings in (*user_layers, *in_project, inline):
        yield from ((tool, "*", "deny") for tool, is_on in table(settings, "tools").items() if not is_on)
        for tool, rule in _by_pattern(settings.get("permission")).items():
            yield from ((tool, pattern, effect) for pattern, effect in _by_pattern(rule).items())
        for rule in map(table, settings.get("permissions") or ()):
            yield str(rule.get("action")), str(rule.get("resource")), rule.get("effect")


def _by_pattern(rule: object) -> Settings:
    return {"*": rule} if isinstance(rule, str) else table(rule)


def read_file(file: Path) -> Settings:
    """Parse a JSON or TOML settings file. Return `{}` if the file is missing or invalid."""
    return parse(_text(file), is_toml=file.suffix == ".toml")


def parse(text: str, *, is_toml: bool = False) -> Settings:
    """Parse settings in JSON (comments allowed) or TOML. Return `{}` if `text` is invalid."""
    try:
        return tomllib.loads(text) if is_toml else parse_json(text)
    except ValueError:
        return {}


def parse_json(text: str) -> Settings:
    """Parse settings in JSON, which may be empty or have comments. Raise `ValueError` if it is invalid."""
    plain = _TRAILING_COMMA.sub(r"\1", _COMMENT.sub(r"\1", text))
    return table(json.loads(plain.strip() or "{}"))


def merged(*layers: Settings) -> Settings:
    """Merge dicts recursively. Later values override earlier ones."""
    result: Settings = {}
    for layer in layers:
        for key, value in layer.items():
            result[key] = merged(table(result, key), value) if isinstance(value, dict) else value
    return result


def _text(file: Path) -> str:
    try:
        return file.read_text("utf-8-sig", errors="replace")
    except OSError:
        return ""
