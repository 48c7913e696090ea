"""Choose which of the user's files for an agent program a sandbox gets, and filter their settings."""

from __future__ import annotations

import glob
import json
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

import tomlkit

from tessera.agent_programs import claude, opencode
from tessera.agent_programs.claude import CLAUDE
from tessera.agent_programs.record import AgentProgram, AllowedSettings, Directory, Settings
from tessera.repository import config
from tessera.repository.processes import program_settings
from tessera.repository.sandbox.package_settings import text_of
from tessera.repository.sandbox.settings_filter import (
    Omission,
    SettingsFilter,
    matches,
    named_paths,
    texts_in,
)
from tessera.team.agents.launching import logins

SETTINGS_DIRECTORY: Final = ".config/opencode-file"  # has the copy of the file that `OPENCODE_CONFIG` names
_FILE_REFERENCE: Final = re.compile(r"\{file:([^}]+)\}")
_KEYS_WITH_PATHS: Final = ("plugin", "plugins", "instructions", "skills")


class InvalidSettings(OSError):
    """A settings file cannot be parsed. Without it, an agent would lack the user's restrictions."""


class UsersFiles:
    """The user's files for one agent program, as a sandbox gets them.

    Attributes:
        copies: The content of each file, by its path in the program's private directory.
        links: The user's files that the program only reads, by their paths in that directory.
        omitted: What has been left out of each of the user's files.
        hidden: The files that may be the user's own additions, and are not linked.
    """

    def __init__(
        self,
        program: AgentProgram,
        environ: Mapping[str, str],
        sandbox: config.Sandbox,
        checkout: Path,
        model: str | None = None,
    ) -> None:
        """Read the files. Raise `OSError` if one is unreadable or invalid."""
        self._program = program
        self._environ = environ
        self._sandbox = sandbox
        self._named = named_paths(sandbox, checkout)
        settings = program_settings.read(program, environ)
        self._variables = program_settings.own_variables(program, settings, environ, model)
        self.copies: dict[Path, bytes] = {}
        self.links: dict[Path, Path] = {}
        self.omitted: dict[Path, list[Omission]] = {}
        self.hidden: list[Path] = []
        for directory in program.directories:
            if not directory.needs_variable or os.path.isabs(environ.get(directory.variable, "")):
                self._add_directory(directory, directory.path(environ).absolute())
        if file := extra_settings_file(program, environ):
            self._add_directory(
                Directory(SETTINGS_DIRECTORY, filtered=(glob.escape(file.name),)), file.parent
            )

    def claude_settings(self) -> Settings:
        """Return Claude Code's `settings.json`. Like Claude Code, this ignores an invalid file."""
        file = CLAUDE.config_directory(self._environ).absolute() / CLAUDE.settings_files[0]
        return self._filtered(file, program_settings.read_file(file), CLAUDE.allowed)

    def claude_state(self) -> Settings:
        """Return Claude Code's account, preferences and MCP servers, from `.claude.json`."""
        file = logins.claude_state_file(self._environ).absolute()
        state = self._filtered(file, program_settings.read_file(file), claude.ALLOWED_STATE)
        # The other settings are Claude Code's own records, which the user would not miss.
        self.omitted[file] = [each for each in self.omitted[file] if each.kind != "setting"]
        return state

    def login(self, file: Path, login: Settings) -> Settings:
        """Return the content of a login file, without the logins of unnamed MCP servers."""
        return self._filtered(file, login, self._program.allowed_login)

    def _filtered(self, file: Path, settings: Settings, allowed: AllowedSettings) -> Settings:
        settings_filter = SettingsFilter(self._sandbox, self._variables)
        self.omitted[file] = settings_filter.omitted
        return settings if self._is_named(file) else settings_filter.document(settings, allowed)

    def _is_named(self, file: Path) -> bool:
        """Return True if `[sandbox]` lists a file or its directory. The home directory does not count."""
        return file in self._named or (file.parent in self._named and file.parent != Path.home())

    def _add_directory(self, directory: Directory, source: Path) -> None:
        private = Path(directory.default)
        for name in directory.copied:
            if (source / name).is_file():
                self.copies[private / name] = (source / name).read_bytes()
        filtered = [path for pattern in directory.filtered for path in source.glob(pattern) if path.is_file()]
        for file in filtered:
            self.copies[private / file.name] = self._content(file)

        linked = [path for pattern in directory.linked for path in source.glob(pattern)]
        if self._program is opencode.OPENCODE:
            texts = (self.copies[private / file.name].decode(errors="replace") for file in filtered)
            linked += [path for text in texts for path in _referenced(program_settings.parse(text), source)]
        if directory.has_own_files:
            known = {*filtered, *(source / name for name in directory.hidden)}
            others = [path for path in sorted(source.glob("*")) if path not in known]
            named = [path for path in self._named if source in path.parents[1:] and path.exists()]
            linked += [*named, *filter(self._is_named, others)]
            self.hidden += [path for path in others if not any(each.is_relative_to(path) for each in linked)]
        for path in linked:
            if path not in filtered and set(linked).isdisjoint(path.parents):
                self.links[private / path.relative_to(source)] = path

        for name, text in directory.placeholders.items():
            if not any((source / name).is_relative_to(path) for path in linked):
                self.copies[private / name] = text.encode()

    def _content(self, file: Path) -> bytes:
        """Return a settings file without what must stay out. Its comments go too, as they may hold keys."""
        content = file.read_bytes()
        if self._is_named(file):
            return content
        text = text_of(file)
        if file.name == ".env":
            settings_filter = SettingsFilter(self._sandbox, self._variables)
            self.omitted[file] = settings_filter.omitted
            return settings_filter.env_file(text).encode()
        is_toml = file.suffix == ".toml"
        try:
            settings = tomlkit.parse(text).unwrap() if is_toml else program_settings.parse_json(text)
        except (ValueError, tomlkit.exceptions.TOMLKitError) as error:
            raise InvalidSettings(
                f"cannot parse {file} ({error}). Fix it. To give agents the whole file instead, list it in"
                f" `read` under [sandbox] in {config.FILE}"
            ) from error
        kept = self._filtered(file, settings, self._program.allowed)
        return (tomlkit.dumps(kept) if is_toml else json.dumps(kept, indent=2, ensure_ascii=False)).encode()


def extra_settings_file(program: AgentProgram, environ: Mapping[str, str]) -> Path | None:
    """Return the further settings file that the user's environment gives opencode, if any."""
    path = Path(environ.get(opencode.SETTINGS_FILE, ""))
    return path if program is opencode.OPENCODE and path.is_absolute() else None


def has_inline_settings(
    environ: Mapping[str, str], workspace: config.Workspace, sandbox: config.Sandbox
) -> bool:
    """Return True if `OPENCODE_CONFIG_CONTENT` is set, and `swarm.toml` neither sets nor names it."""
    name = opencode.INLINE_SETTINGS
    return name in environ and not matches(name, (*workspace.env, *sandbox.env))


def inline_settings(environ: Mapping[str, str], sandbox: config.Sandbox) -> tuple[str, list[Omission]]:
    """Return what a sandbox gets of the settings in `OPENCODE_CONFIG_CONTENT`, and what is left out."""
    program = opencode.OPENCODE
    variables = program_settings.own_variables(program, program_settings.read(program, environ), environ)
    settings_filter = SettingsFilter(sandbox, variables)
    kept = settings_filter.document(
        program_settings.parse(environ[opencode.INLINE_SETTINGS]), program.allowed
    )
    return json.dumps(kept, ensure_ascii=False), settings_filter.omitted


def _referenced(settings: Settings, source: Path) -> Iterator[Path]:
    """Yield the files in the directory `source` that opencode's `settings` load, such as a prompt."""
    names = [name for text in texts_in(settings) for name in _FILE_REFERENCE.findall(text)]
    names += texts_in([settings.get(key) for key in _KEYS_WITH_PATHS])
    for name in names:
        path = Path(os.path.normpath(source / os.path.expanduser(name.removeprefix("file://"))))
        if source in path.parents and os.path.exists(path):
            yield path
