"""`AgentProgram`, which describes how to find, configure and run a coding agent such as Claude Code.

Tessera controls the agents that it starts through the Agent Client Protocol (ACP), usually in a sandbox. In
the comments on the fields, "it" is the agent program.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

Settings = dict[str, Any]  # a program's parsed configuration files


class Adapter(NamedTuple):
    """An npm package that adds Agent Client Protocol (ACP) support to an agent program."""

    package: str
    version: str
    command: str
    path_variable: str  # the environment variable that gives the adapter the program's path


class Provider(NamedTuple):
    """The environment variables and URLs that an agent program needs to reach one LLM provider."""

    variables: tuple[str, ...] = ()  # names or globs
    urls: tuple[str, ...] = ()  # may contain `$NAME` and `${NAME:-default}`
    # Globs for cloud credentials. They enter a sandbox from the program's settings, but not from the user's
    # environment, where they may be meant for something else.
    credentials: tuple[str, ...] = ()


class AllowedSettings(NamedTuple):
    """The allow-list of the settings in one kind of file that may enter a sandbox.

    Each entry is a path of globs, separated by dots. Switches and numbers pass without an entry.
    """

    keys: tuple[str, ...] = ()  # these pass with all that they contain, except variables and servers
    variable_places: tuple[str, ...] = ()  # each is one environment variable, and is judged by its name
    server_places: tuple[str, ...] = ()  # each is one MCP server
    profiles: tuple[str, ...] = ()  # tables with the same keys as the file

    @property
    def places(self) -> tuple[str, ...]:
        """All entries."""
        return (*self.keys, *self.variable_places, *self.server_places, *self.profiles)


AWS_CREDENTIALS: Final = ("AWS_*",)
GOOGLE_CREDENTIALS: Final = (
    "GOOGLE_APPLICATION_CREDENTIALS",
    "GOOGLE_CLOUD_*",
    "GCLOUD_PROJECT",
    "CLOUDSDK_*",
)


class Refresh(NamedTuple):
    """How to make an agent program refresh one pair of OAuth tokens in the user's login file."""

    tokens: Settings  # the part of the file that has them
    ahead_seconds: float  # how long before their expiry to run the program
    arguments: tuple[str, ...]
    env: Mapping[str, str] = {}
    requests: str = ""  # for its standard input, which stays open until it has responded to the id "last"


class Directory(NamedTuple):
    """A directory in which an agent program keeps the user's files, such as `~/.claude`.

    The path is `~/<default>`, or `$<variable>/<subdirectory>` if that environment variable is set.

    A sandboxed agent gets a private version of the directory, with the user's settings and login tokens but
    without their conversations.
    """

    default: str
    variable: str = ""
    subdirectory: str = ""
    copied: tuple[str, ...] = ()  # files that the program rewrites
    filtered: tuple[str, ...] = ()  # globs for settings files, of which only the allowed part is copied
    linked: tuple[str, ...] = ()  # globs for files and directories that it only needs to read
    has_own_files: bool = False  # users keep other files here, which are linked if `[sandbox]` names them
    hidden: tuple[str, ...] = ()  # the program's own among those files, which are never linked
    needs_variable: bool = False  # the program uses it only if `variable` is set
    logins: tuple[str, ...] = ()  # JSON files with OAuth tokens, which it refreshes
    placeholders: Mapping[str, str] = {}  # files to create, unless one of the user's is linked in their place

    def path(self, environ: Mapping[str, str]) -> Path:
        """Return where this directory is outside a sandbox, such as `~/.claude`.

        A variable in `environ` can override the default location.
        """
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
    marker_variables: tuple[str, ...] = ()  # any of them shows that it has started a command

    acp_arguments: tuple[str, ...] = ()  # make it serve ACP, unless it needs an adapter
    adapter: Adapter | None = None
    acp_mode: str | None = None  # the mode in which it asks before doing what its settings do not allow
    labels_messages: bool = False  # the agent's ACP messages have ids, and the program's errors have none

    # Gets the content of a login file. None if its refresh tokens are reusable, so sandboxes may have them.
    refresh: Callable[[Settings], Iterable[Refresh]] | None = None
    sandbox_mode: str | None = None  # replaces `acp_mode` in Tessera's sandbox, to turn the program's own off
    sandbox_env: Mapping[str, str] = {}  # set only in Tessera's sandbox
    option_variables: tuple[str, ...] = ()  # names or globs that pass into a sandbox with every provider
    settings_variables: tuple[str, ...] = ()  # these pass too, but only from its own settings
    allowed: AllowedSettings = AllowedSettings()  # in its settings files
    allowed_login: AllowedSettings = AllowedSettings(("*",))  # in its login files
    path_variables: tuple[str, ...] = ()  # these always pass, and the paths in them become readable
    optional_hosts: tuple[str, ...] = ()  # it contacts these for telemetry or updates, and works without them
    sandbox_settings: Settings = {}  # override the settings of the user and the project in Tessera's sandbox
    inherited_files: tuple[str, ...] = ()  # what it reads in the directories above a worktree

    model_flag: str = "--model"  # selects the model on its command line
    acp_model_option: bool = True  # False if it needs `model_flag` under ACP too
    effort_variable: str = ""  # overrides every other way of selecting the reasoning effort
    fork_arguments: tuple[str, ...] = ()  # followed by a session id, these open a copy of that conversation

    @property
    def directories(self) -> tuple[Directory, ...]:
        """All of the program's directories: `config`, followed by `other_directories`."""
        return (self.config, *self.other_directories)

    @property
    def config_variable(self) -> str:
        """The environment variable that overrides the configuration directory's path."""
        return self.config.variable

    def config_directory(self, environ: Mapping[str, str]) -> Path:
        """Return the configuration directory that the program uses in the given environment."""
        return self.config.path(environ)

    def model_arguments(self, model: str | None) -> tuple[str, ...]:
        """Return the command-line arguments that select `model`, or `()` if `model` is None."""
        return (self.model_flag, model) if model else ()

    def effort_environment(self, effort: str | None) -> dict[str, str]:
        """Return the variables without which the user's own would override `effort`."""
        return {self.effort_variable: effort} if effort and self.effort_variable else {}


def table(settings: object, *keys: str) -> Settings:
    """Return the nested dict `settings[key1][key2]...`, or `{}` if it is missing or is not a dict."""
    for key in keys:
        settings = settings.get(key) if isinstance(settings, dict) else None
    return settings if isinstance(settings, dict) else {}


def strings(*values: object) -> tuple[str, ...]:
    """Return `values` without the items that are empty or are not strings."""
    return tuple(value for value in values if isinstance(value, str) and value)


def is_on(value: object) -> bool:
    """Return True if an environment variable with this value turns an option on."""
    return str(value).lower() in ("1", "true", "yes", "on")
