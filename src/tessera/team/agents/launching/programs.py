"""Build the command that starts an agent program."""

from __future__ import annotations

import re
import shlex
import shutil
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.agent_programs import PROGRAMS
from tessera.agent_programs.opencode import OPENCODE
from tessera.agent_programs.record import Adapter, Settings
from tessera.core.errors import InvalidRequest
from tessera.repository.permissions.rules import TOOL_SERVER
from tessera.repository.processes import npm_packages, program_settings
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents.launching.choices import Choice
from tessera.team.agents.launching.program_access import user_environment

# -P keeps modules in the working directory from shadowing Tessera's own.
TESSERA: Final = (sys.executable, "-P", "-m", "tessera.cli.main")


class Program(Struct, frozen=True):
    """An installed agent program, with the command that starts it as an Agent Client Protocol server."""

    name: str
    command: tuple[str, ...]
    env: Mapping[str, str] = {}
    mode: str | None = None  # see `AgentProgram.acp_mode`
    labels_messages: bool = False  # see `AgentProgram.labels_messages`
    model: str | None = None
    model_is_in_command: bool = False
    adapter_files: tuple[str, ...] = ()  # the adapter, and the Node.js that Tessera chose for it
    adapter_advice: str = ""  # follows a start-up error, if the adapter is not the one that Tessera installs
    settings: Settings = {}  # override the program's own for each session


def find_program(given: str, say: Callable[[str], object]) -> Program:
    """Locate the agent program `given`: a known name such as "claude", or a custom command line.

    If the agent program needs an Agent Client Protocol adapter, install that adapter if it is missing. Raise
    `InvalidRequest` if the program itself is not installed.
    """
    known = PROGRAMS.get(given)
    command = (given, *known.acp_arguments) if known else tuple(shlex.split(given))
    path = shutil.which(command[0]) if command else None
    if path is None:
        raise InvalidRequest(f"{given if known else repr(given)} is not installed, or not in the PATH")
    if known is None or known.adapter is None:
        return Program(Path(command[0]).name, command, mode=known.acp_mode if known else None)
    on_path = _adapter_on_path(known.adapter)
    command = (on_path,) if on_path else install_adapter(known.adapter, say)
    env = {known.adapter.path_variable: path}
    found = Program(given, command, env, known.acp_mode, known.labels_messages, adapter_files=command)
    if on_path is None:
        return found
    advice = f"\nIts adapter is {on_path}. Remove that from the PATH to use {known.adapter.package}."
    return replace(found, adapter_advice=advice)


def _adapter_on_path(adapter: Adapter) -> str | None:
    """Return the user's own adapter, unless npm has installed an older one or another package's command."""
    path = shutil.which(adapter.command)
    for directory in Path(path).resolve().parents[:2] if path else ():
        package = program_settings.read_file(directory / "package.json")
        is_recent = _numbers(str(package.get("version"))) >= _numbers(adapter.version)
        if adapter.command in str(package.get("bin")):
            return path if package.get("name") == adapter.package and is_recent else None
    return path


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]


def program_for(choice: Choice, workspaces: Workspaces, say: Callable[[str], object]) -> Program:
    """Return the agent program that `choice` names, configured with its mode and model.

    Inside Tessera's sandbox, the program's built-in sandbox is turned off. Without Tessera's sandbox, the
    program is made to ask for permission before it acts.
    """
    found = find_program(choice.runs, say)
    known = PROGRAMS.get(choice.runs)
    if workspaces.sandbox is not None and known is not None:
        found = replace(found, mode=known.sandbox_mode or found.mode, settings=known.sandbox_settings)
    elif workspaces.sandbox is None and found.name == OPENCODE.name:
        environ = user_environment(workspaces)
        root = workspaces.repository.root
        found = replace(found, env=program_settings.asking_opencode(environ, root, TOOL_SERVER, choice.mode))
    flags = known.model_arguments(choice.model) if known and not known.acp_model_option else ()
    return replace(
        found,
        command=(*found.command, *flags),
        mode=choice.mode or found.mode,
        model=choice.model,
        model_is_in_command=bool(flags),
    )


def install_adapter(adapter: Adapter, say: Callable[[str], object]) -> tuple[str, ...]:
    """Install the npm package that adds Agent Client Protocol support to an agent program.

    Return the command that runs the adapter. The agent program itself is not downloaded, because the adapter
    uses the user's installation.
    """
    node = npm_packages.node(say)
    modules = npm_packages.install(adapter.package, adapter.version, say, node)
    return node, str(modules / ".bin" / adapter.command)
