"""Where agent programs look for a project's rules, and how those files name paths and other files."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from itertools import islice
from typing import Any, Final

from tessera.agent_programs.record import table
from tessera.repository.processes import program_settings

ALTERNATIVES_MAX: Final = 100  # of one pattern with braces
_INSTRUCTIONS: Final = r"(agents?|claude|context|gemini|qwen)(\.(local|override))?\.md"
_DIRECTORIES: Final = r"\.(agents|claude|codex|cursor|gemini|opencode|qwen)"
# The name of a file or directory with instructions or settings for an agent program.
AGENT_FILE: Final = re.compile(
    rf"{_DIRECTORIES}|{_INSTRUCTIONS}|\.(env|mcp\.json|cursorrules|(gemini|qwen)ignore)|opencode\.jsonc?",
    re.IGNORECASE,
)
# These two match a whole path. `directory` is the one to which the file applies, with its final slash.
RULE_FILE: Final = re.compile(
    rf"""(?P<directory>(.*?/)??)(
        ({_DIRECTORIES}/)?{_INSTRUCTIONS} | {_DIRECTORIES}/(rules/.+\.(mdc?|txt) | (styleguide|bugbot)\.md)
        | \.cursorrules
    )""",
    re.IGNORECASE | re.VERBOSE,
)
SETTINGS_FILE: Final = re.compile(
    r"(?P<directory>(.*?/)??)((\.opencode/)?opencode\.jsonc?|\.codex/config\.toml|\.(gemini|qwen)/settings\.json)"
)
# The rule files that a program loads without being told, and whether it follows their imports.
_LOADED: Final = {
    "claude": (re.compile(r"(.*/)?(CLAUDE(\.local)?\.md|\.claude/rules/.+\.md)"), True),
    "codex": (re.compile(r"AGENTS(\.override)?\.md"), False),
    "gemini": (re.compile(r"(.*/)?GEMINI\.md"), True),
    "opencode": (re.compile(r"(.*/)?AGENTS\.md"), False),
    "qwen": (re.compile(r"QWEN\.md"), True),
}
_FRONT_MATTER: Final = re.compile(r"---[ \t\r]*\n(.*?)\n---", re.DOTALL)
_UNQUOTED_GLOB: Final = re.compile(r"^(\s*(?:-|\w+:)[ \t]+)([*{].*?)\s*$", re.MULTILINE)  # invalid in YAML
_LISTED_PATTERN: Final = re.compile(r"(?:\{[^{}]*\}|[^,])+")
_BRACES: Final = re.compile(r"\{([^{}]*)\}")
_CODE: Final = re.compile(r"^ *(```|~~~).*?^ *\1|`[^`\n]*`", re.DOTALL | re.MULTILINE)
_IMPORT: Final = re.compile(r"(?:(?<![\w@])@|\(mdc:)((?:\\ |[^\s#])+)")
_DOCUMENT: Final = re.compile(r"(?<![\w./-])[\w./-]+\.(?:mdc?|txt)\b")


def is_loaded_by(program: str, path: str) -> bool:
    """Return True if an agent program reads this rule file on its own."""
    return program in _LOADED and bool(_LOADED[program][0].fullmatch(path))


def follows_imports(program: str) -> bool:
    """Return True if an agent program reads the files that its rules import."""
    return program in _LOADED and _LOADED[program][1]


def imports_in(text: str) -> Iterator[str]:
    """Yield what may be the paths of a rule file's imports, such as `@docs/style.md`."""
    for word in _IMPORT.findall(_CODE.sub("", text)):
        path = word.replace("\\ ", " ")
        yield from dict.fromkeys([path, path.rstrip(".,;:!?)]*_\"'")])


def documents_in(text: str) -> list[str]:
    """Return what may be the paths of the documents that a text mentions."""
    return _DOCUMENT.findall(text)


def is_agent_file(path: str) -> bool:
    """Return True if a path is, or lies in, the instructions or settings of an agent program."""
    return any(map(AGENT_FILE.fullmatch, path.split("/")))


def patterns_in(text: str) -> list[str]:
    """Return the patterns to which a rule's front matter limits it. Without any, it applies to all files."""
    front_matter = _FRONT_MATTER.match(text)
    if front_matter is None:
        return []
    import yaml  # slow to import, and few projects need it

    try:
        fields = table(yaml.safe_load(_UNQUOTED_GLOB.sub(r"\1'\2'", front_matter[1])))
    except (yaml.YAMLError, ValueError, RecursionError):
        return []
    if fields.get("alwaysApply") is True:
        return []
    values = (*_strings(fields.get("paths")), *_strings(fields.get("globs")))
    patterns = (each.strip(" \"'") for value in values for each in _LISTED_PATTERN.findall(value))
    return [pattern for pattern in patterns if pattern]


def named_in_settings(path: str, text: str) -> tuple[list[str], str]:
    """Return the patterns of the rule files that a program's settings name, and the rules that they contain.

    The patterns are relative to the directory to which the settings apply.
    """
    settings = program_settings.parse(text, is_toml=path.endswith(".toml"))
    names = (
        settings.get("project_doc_fallback_filenames"),
        settings.get("contextFileName"),
        table(settings, "context").get("fileName"),
    )
    patterns = [f"**/{name}" for value in names for name in _strings(value)]
    patterns += (posixpath.join(".codex", name) for name in _strings(settings.get("model_instructions_file")))
    if not path.endswith(".toml"):
        patterns += _strings(settings.get("instructions"))
    return patterns, "\n".join(_strings(settings.get("developer_instructions")))


def matching(pattern: str, paths: Sequence[str]) -> Iterator[str]:
    """Yield the paths that match a glob, or lie in a directory that does. It may have `**` and braces."""
    for alternative in islice(_expanded(pattern), ALTERNATIVES_MAX):
        parts = [*posixpath.normpath(alternative).strip("/").split("/"), "**"]
        yield from (path for path in paths if _matches(parts, path.split("/")))


def _expanded(pattern: str) -> Iterator[str]:
    braces = _BRACES.search(pattern)
    if braces is None:
        yield pattern
        return
    for choice in braces[1].split(","):
        yield from _expanded(pattern[: braces.start()] + choice + pattern[braces.end() :])


def _matches(pattern: Sequence[str], path: Sequence[str]) -> bool:
    if not pattern:
        return not path
    if pattern[0] == "**":
        return any(_matches(pattern[1:], path[index:]) for index in range(len(path) + 1))
    if not path:
        return False
    is_same = path[0] == pattern[0] or fnmatchcase(path[0], pattern[0])  # a name may have brackets
    return is_same and _matches(pattern[1:], path[1:])


def _strings(value: Any) -> list[str]:
    return [each for each in (value if isinstance(value, list) else [value]) if isinstance(each, str)]
