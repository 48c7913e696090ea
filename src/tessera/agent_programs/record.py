"""The record that describes an agent program."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

Settings = dict[str, Any]  # a program's parsed configuration files


class Adapter(NamedTuple):
    """An npm package that implements the Agent Client Protocol (ACP) for a program that lacks it."""

    package: str
    version: str
    command: str
    path_variable: str  # the environment variable that gives the adapter the program's path


class Provider(NamedTuple):
    """What a program needs to reach one provider of models."""

    variables: tuple[str, ...] = ()  # names or globs
    urls: tuple[str, ...] = ()  # may contain `$NAME` and `${NAME:-default}`


class Directory(NamedTuple):
    """A directory in which a program keeps the user's files. In a sandbox, a private one replaces it.

    It is `$variable/subdirectory`, or `default` in the home directory if the variable is not set. The private
    one gets only the files that are named here, so the user's conversations stay outside.
    """

    default: str
    variable: str = ""
    subdirectory: str = ""
    copied: tuple[str, ...] = ()  # files that the program rewrites
    linked: tuple[str, ...] = ()  # globs for files and directories that it only needs to read
    logins: tuple[str, ...] = ()  # JSON files with OAuth tokens, which it refreshes
    placeholders: Mapping[str, str] = {}  # files to create, unless one of the user's is linked in their place

    def path(self, environ: Mapping[str, str]) -> Path:
        """Return the user's directory in the given environment."""
        if override := environ.get(self.variable):
            return Path(override) / self.subdirectory
        return Path(environ.get("HOME") or Path.home()) / self.default


class AgentProgram(NamedTuple):
    """How to find, configure and run one agent program."""

    name: str  # also the name of its executable
    config: Directory
    # Gets the user's settings, the environment and the `model` setting, and returns the providers in use.
    providers: Callable[[Settings, Mapping[str, str], str | None], Iterable[Provider]]
    tested_version: str = ""
    other_directories: tuple[Directory, ...] = ()
    settings_files: tuple[str, ...] = ()  # in the configuration directory; later ones override earlier ones
    hooks_file: str = ""  # in the configuration directory
    # Variables that it sets for its child processes, and that would confuse a second instance.
    session_variables: tuple[str, ...] = ()

    acp_arguments: tuple[str, ...] = ()  # make it serve ACP, unless it needs an adapter
    adapter: Adapter | None = None
    acp_mode: str | None = None  # the mode in which it asks before doing what its settings do not allow
    labels_messages: bool = False  # the agent's ACP messages have ids, and the program's errors have none

    sandbox_mode: str | None = None  # replaces `acp_mode` in Tessera's sandbox, to turn the program's own off
    sandbox_env: Mapping[str, str] = {}  # set only in Tessera's sandbox
    option_variables: tuple[str, ...] = ()  # names or globs that pass into a sandbox with every provider
    path_variables: tuple[str, ...] = ()  # these pass too, and the paths in them become readable
    sandbox_settings: Settings = {}  # override the settings of the user and the project in Tessera's sandbox
    inherited_files: tuple[str, ...] = ()  # what it reads in the directories above a worktree

    model_flag: str = "--model"  # selects the model on its command line
    acp_model_option: bool = True  # False if it needs `model_flag` under ACP too
    fork_arguments: tuple[str, ...] = ()  # followed by a session id, these open a copy of that conversation

    @property
    def directories(self) -> tuple[Directory, ...]:
        """The configuration directory and all others."""
        return (self.config, *self.other_directories)

    @property
    def config_variable(self) -> str:
        """The environment variable that moves the configuration directory."""
        return self.config.variable

    def config_directory(self, environ: Mapping[str, str]) -> Path:
        """Return the configuration directory that the program uses in the given environment."""
        return self.config.path(environ)

    def model_arguments(self, model: str | None) -> tuple[str, ...]:
        """Return the command-line arguments that select a model, or none for the program's default."""
        return (self.model_flag, model) if model else ()


def table(settings: object, *keys: str) -> Settings:
    """Return a nested table, or an empty one if it is missing or is not a table."""
    for key in keys:
        settings = settings.get(key) if isinstance(settings, dict) else None
    return settings if isinstance(settings, dict) else {}


def strings(*values: object) -> tuple[str, ...]:
    """Return the values that are non-empty strings."""
    return tuple(value for value in values if isinstance(value, str) and value)


def is_on(value: object) -> bool:
    """Return True if an environment variable with this value turns an option on."""
    return str(value).lower() in ("1", "true", "yes", "on")
