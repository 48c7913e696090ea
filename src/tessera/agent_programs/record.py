"""The record that describes an agent program."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple


class Adapter(NamedTuple):
    """An npm package that implements the Agent Client Protocol (ACP) for a program that lacks it."""

    package: str
    version: str
    command: str
    path_variable: str  # the environment variable that gives the adapter the program's path


class AgentProgram(NamedTuple):
    """How to find, configure and run one agent program."""

    name: str  # also the name of its executable
    tested_version: str = ""
    # The configuration directory is `$config_variable/config_subdirectory`. If the variable is not set, it is
    # `config_default` in the home directory.
    config_variable: str = ""
    config_subdirectory: str = ""
    config_default: str = ""
    hooks_file: str = ""  # in the configuration directory
    # Variables that it sets for its child processes, and that would confuse a second instance.
    session_variables: tuple[str, ...] = ()

    acp_arguments: tuple[str, ...] = ()  # make it serve ACP, unless it needs an adapter
    adapter: Adapter | None = None
    acp_mode: str | None = None  # the mode in which it asks before doing what its settings do not allow
    labels_messages: bool = False  # the agent's ACP messages have ids, and the program's errors have none

    model_flag: str = "--model"  # selects the model on its command line
    acp_model_option: bool = True  # False if it needs `model_flag` under ACP too
    fork_arguments: tuple[str, ...] = ()  # followed by a session id, these open a copy of that conversation

    def config_directory(self, environ: Mapping[str, str]) -> Path:
        """Return the configuration directory that the program uses in the given environment."""
        if override := environ.get(self.config_variable):
            return Path(override) / self.config_subdirectory
        return Path(environ.get("HOME") or Path.home()) / self.config_default

    def model_arguments(self, model: str | None) -> tuple[str, ...]:
        """Return the command-line arguments that select a model, or none for the program's default."""
        return (self.model_flag, model) if model else ()
