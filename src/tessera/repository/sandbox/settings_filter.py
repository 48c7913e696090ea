"""Reduce an agent program's settings to those that may enter a sandbox.

An agent's commands can read whatever its program can. So only the settings on the program's allow-list pass,
along with switches and numbers, which cannot hold a credential. The user names anything else under
`[sandbox]`.

An MCP server passes whole or not at all, because one of its variables may be what makes it read-only.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple

from tessera.agent_programs.record import AllowedSettings, Settings, table
from tessera.core.redaction import redact
from tessera.repository import config
from tessera.repository.sandbox import toolchains

Keys = tuple[str, ...]  # the place of a value in nested tables

# These pass from a program's settings even with a password.
_PROXIES: Final = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "http_proxy", "https_proxy", "all_proxy")
_PRIVACY: Final = ("DO_NOT_TRACK",)
_ASSIGNMENT: Final = re.compile(
    r"""^[ \t]*(?:export[ \t]+)?([\w.-]+)[ \t]*=[ \t]*("(?:[^"\\]|\\.)*"|'[^']*'|[^#\n]*)""", re.MULTILINE
)
_REFERENCE: Final = re.compile(r"\$\{\w+\}|\$[A-Z_]+\b|\{env:\w+\}")  # to a variable, without its value

_SERVER_COMMAND: Final = ("command", "args", "url", "httpUrl", "headersHelper")
_SERVER_VARIABLES: Final = ("env", "environment")
_SERVER_HEADERS: Final = ("headers", "http_headers")
_SERVER_OPTIONS: Final = (
    *("type", "transport", "cwd", "name", "description", "*tools*", "*Tools", "scopes", "authProviderType"),
    *("env_vars", "env_http_headers", "bearer_token_env_var"),  # these hold only the names of variables
)
_SIMPLE_WORD: Final = re.compile(r"[\w@~./:=,+*^<>\[\]-]*")
_RANDOM_RUN: Final = re.compile(r"(?=[A-Za-z]*\d)[A-Za-z\d]{12}|[A-Za-z]{24}")
_CREDENTIAL_WORD: Final = re.compile(r"(?i:key|token|secret|passw|pwd|auth|credential|header)|[A-Z]=|://.*@")


class Omission(NamedTuple):
    """Something in a program's settings that stays out of the sandbox."""

    kind: Literal["variable", "server", "setting"]
    name: str


class SettingsFilter:
    """Filters the files of one agent program.

    Attributes:
        omitted: What has been left out so far.
    """

    def __init__(self, sandbox: config.Sandbox, program_variables: Sequence[str]) -> None:
        """Create a filter that also passes the variables that match the globs in `program_variables`."""
        self._sandbox = sandbox
        self._variables = (*sandbox.env, *program_variables, *_PROXIES, *_PRIVACY)
        self.omitted: list[Omission] = []

    def document(self, settings: Settings, allowed: AllowedSettings, parents: Keys = ()) -> Settings:
        """Return the part of `settings` that may enter the sandbox, in the same order."""
        kept = {}
        for key, value in settings.items():
            keys = (*parents, key)
            if isinstance(value, dict) and _is_at(keys, allowed.profiles):
                kept[key] = self.document(value, allowed)
            elif isinstance(value, dict) and _is_above(keys, allowed.places):
                kept[key] = self.document(value, allowed, keys)
            elif omission := self._omission(keys, value, allowed):
                self.omitted.append(omission)
            else:
                kept[key] = value
        return kept

    def env_file(self, text: str) -> str:
        """Return the assignments of a `.env` file that may enter the sandbox."""
        lines = []
        for name, value in _ASSIGNMENT.findall(text):
            if toolchains.passed_variables({name: value}, self._variables):
                lines.append(f"{name}={value}\n")
            else:
                self.omitted.append(Omission("variable", name))
        return "".join(lines)

    def _omission(self, keys: Keys, value: object, allowed: AllowedSettings) -> Omission | None:
        """Return None if the setting at `keys` may enter the sandbox."""
        name = keys[-1]
        if _is_at(keys, allowed.variable_places):
            passes = toolchains.passed_variables({name: str(value)}, self._variables)
            return None if passes else Omission("variable", name)
        if not any(texts_in(value)):
            return None
        if _is_at(keys, allowed.server_places):
            server = name.partition("|")[0]  # Claude Code appends a hash to the name of a server's login
            is_named = matches(server, self._sandbox.mcp_servers)
            passes_whole = is_named or (isinstance(value, dict) and self._has_no_credentials(value))
            return None if passes_whole else Omission("server", server)
        is_listed = any(_is_at(keys[:length], allowed.keys) for length in range(1, len(keys) + 1))
        return None if is_listed else Omission("setting", ".".join(keys))

    def _has_no_credentials(self, server: Settings) -> bool:
        """Return True if an MCP server's settings hold nothing that the user would have to name."""
        for key, value in server.items():
            if key in _SERVER_VARIABLES:
                values = {name: str(text) for name, text in table(value).items() if not _only_refers(text)}
                is_harmless = toolchains.passed_variables(values, self._sandbox.env) == values
            elif key in _SERVER_HEADERS:
                is_harmless = all(map(_only_refers, texts_in(value)))
            elif key in _SERVER_COMMAND:
                is_harmless = all(map(_is_plain, texts_in(value)))
            else:
                is_harmless = matches(key, _SERVER_OPTIONS) or not any(texts_in(value))
            if not is_harmless:
                return False
        return True


def named_paths(sandbox: config.Sandbox, root: Path) -> set[Path]:
    """Return the paths that the user has listed under `[sandbox]`. `root` is the checkout."""
    entries = (*sandbox.read, *sandbox.write)
    return {Path(os.path.normpath(root / os.path.expanduser(entry))) for entry in entries}


def texts_in(value: Any) -> Iterator[str]:
    """Yield the strings among the values of nested tables and lists."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from texts_in(item)


def matches(name: str, globs: Iterable[str]) -> bool:
    """Return True if `name` is one of `globs`, or matches one."""
    return any(name == glob or fnmatchcase(name, glob) for glob in globs)


def _is_at(keys: Keys, places: Collection[str]) -> bool:
    """Return True if one of `places`, which are globs separated by dots, matches `keys`."""
    return any(place.count(".") == len(keys) - 1 and _starts_with(place, keys) for place in places)


def _is_above(keys: Keys, places: Collection[str]) -> bool:
    """Return True if one of `places` is inside the table at `keys`."""
    return any(place.count(".") >= len(keys) and _starts_with(place, keys) for place in places)


def _starts_with(place: str, keys: Keys) -> bool:
    return all(map(fnmatchcase, keys, place.split(".")))


def _only_refers(text: object) -> bool:
    """Return True for a value such as `Bearer ${TOKEN}`, which only names a variable."""
    return _REFERENCE.sub("", str(text)).strip() in ("", "Bearer")


def _is_plain(argument: str) -> bool:
    """Return True if an MCP server's argument is a path, or a simple word, option, package or address."""
    text = _REFERENCE.sub("", argument)
    path = os.path.expanduser(text)
    if os.path.isabs(path) and os.path.exists(path):
        return True
    is_suspect = _RANDOM_RUN.search(text) or _CREDENTIAL_WORD.search(text) or redact(text) != text
    return bool(_SIMPLE_WORD.fullmatch(text)) and not is_suspect
