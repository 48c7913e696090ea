"""Build the command and the environment that start an agent program as an Agent Client Protocol server.

Some programs do not speak that protocol themselves, and need an *adapter*: an npm package that wraps them.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.agent_programs import PROGRAMS
from tessera.agent_programs.codex import CODEX, LOADED_TOOLS
from tessera.agent_programs.opencode import INLINE_SETTINGS, OPENCODE, is_version_2, stored_logins
from tessera.agent_programs.record import Adapter, Settings
from tessera.core.errors import InvalidRequest
from tessera.repository.permissions.rules import TOOL_SERVER
from tessera.repository.processes import npm_packages, program_settings
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents.launching.choices import Choice
from tessera.team.agents.launching.program_access import user_environment

# -P keeps modules in the working directory from shadowing Tessera's own.
TESSERA: Final = (sys.executable, "-P", "-m", "tessera.cli.main")
_CODEX_STORE: Final = "cli_auth_credentials_store"
# Makes Codex's adapter log in with the key in the environment.
_CODEX_LOG_IN: Final = {"DEFAULT_AUTH_REQUEST": '{"methodId": "api-key"}'}
_CODEX_SETTINGS: Final = "CODEX_CONFIG"  # JSON that the adapter applies to each session
_CODEX_SANDBOXED_MODES: Final = ("read-only", "workspace-write", "agent")
_PLUGIN: Final = Path(__file__).with_name("opencode_usage.js")
_PLUGIN_2: Final = _PLUGIN.with_name("opencode2_usage.js")
_PASSES_ON_STDERR: Final = {"OPENCODE_PRINT_LOGS": "1", "OPENCODE_LOG_LEVEL": "ERROR"}
# Before it loads any plugin, opencode tries to install an npm package that this one does not need. Without a
# network, the retries take minutes.
_NO_RETRIES: Final = {"npm_config_fetch_retries": "0"}


class Program(Struct, frozen=True):
    """An installed agent program, with the command that starts it as an Agent Client Protocol server."""

    name: str
    command: tuple[str, ...]
    env: Mapping[str, str] = {}
    mode: str | None = None  # see `AgentProgram.acp_mode`
    labels_messages: bool = False  # see `AgentProgram.labels_messages`
    model: str | None = None
    model_is_in_command: bool = False
    effort: str | None = None
    adapter_files: tuple[str, ...] = ()  # the adapter, and the Node.js that Tessera chose for it
    adapter_advice: str = ""  # follows a start-up error, if the adapter is not the one that Tessera installs
    settings: Settings = {}  # override the program's own for each session
    is_read_only: bool = False  # Tessera's sandbox enforces that, in place of the program's own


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
    program = Program(given, command, env, known.acp_mode, known.labels_messages, adapter_files=command)
    if on_path is None:
        return program
    advice = f"\nIts adapter is {on_path}. Remove that from the PATH to use {known.adapter.package}."
    return replace(program, adapter_advice=advice)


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
    """Return the agent program that `choice` names, configured with its mode, model and effort.

    Inside Tessera's sandbox, the program's built-in sandbox is turned off. Without Tessera's sandbox, the
    program is made to ask for permission before it acts.
    """
    program = find_program(choice.runs, say)
    known = PROGRAMS.get(choice.runs)
    if workspaces.sandbox is not None and known is not None:
        program = replace(program, mode=known.sandbox_mode or program.mode, settings=known.sandbox_settings)
    elif workspaces.sandbox is None and program.name == OPENCODE.name:
        environ = user_environment(workspaces)
        root = workspaces.repository.root
        program = replace(
            program, env=program_settings.asking_opencode(environ, root, TOOL_SERVER, choice.mode)
        )
    flags = known.model_arguments(choice.model) if known and not known.acp_model_option else ()
    mode, is_read_only = usable_mode(choice.runs, choice.mode, workspaces)
    return replace(
        program,
        command=(*program.command, *flags),
        mode=mode or program.mode,
        is_read_only=is_read_only,
        model=choice.model,
        model_is_in_command=bool(flags),
        effort=choice.effort,
        env={**program.env, **(known.effort_environment(choice.effort) if known else {})},
    )


def usable_mode(name: str, mode: str | None, workspaces: Workspaces) -> tuple[str | None, bool]:
    """Return the mode to give the program `name`, and whether Tessera's sandbox must then forbid writing.

    On macOS, no command of Codex would run in a mode that turns its own sandbox on. The mode is then None.
    """
    can_nest = workspaces.sandbox is None or workspaces.sandbox.can_nest
    if can_nest or name != CODEX.name or mode not in _CODEX_SANDBOXED_MODES:
        return mode, False
    return None, mode == "read-only"


def install_adapter(adapter: Adapter, say: Callable[[str], object]) -> tuple[str, ...]:
    """Install the npm package that adds Agent Client Protocol support to an agent program.

    Return the command that runs the adapter. The agent program itself is not downloaded, because the adapter
    uses the user's installation.
    """
    node = npm_packages.node(say)
    modules = npm_packages.install(adapter.package, adapter.version, say, node)
    return node, str(modules / ".bin" / adapter.command)


def codex_key_environment(program: Program, scratch: Path, environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables with which Codex logs in with the user's key, unless it has another login.

    Codex would save the key in the user's `auth.json`. The adapter has no option that prevents this, so it
    gets a script in `scratch` that starts Codex with one.
    """
    assert CODEX.adapter is not None
    variable = CODEX.adapter.path_variable
    if variable not in program.env or not environ.get("CODEX_API_KEY"):
        return {}
    has_file = any((CODEX.config_directory(environ) / name).exists() for name in CODEX.config.logins)
    if has_file or program_settings.read(CODEX, environ).get(_CODEX_STORE) in ("keyring", "auto"):
        return {}
    script = scratch / "codex-with-key"
    script.write_text(
        f'#!/bin/sh\nexec {shlex.quote(program.env[variable])} -c {_CODEX_STORE}=ephemeral "$@"\n'
    )
    script.chmod(0o700)
    return {**_CODEX_LOG_IN, variable: str(script)}


def with_codex_tools(program: Program, tools: Sequence[str], environ: Mapping[str, str]) -> Program:
    """Configure Codex with the MCP server that the command `tools` starts. Other programs are unchanged.

    The Agent Client Protocol has no field for this option. The adapter prefers a configured server to the
    one of the same name that a session requests. `environ` is the environment that the program will get.
    """
    if program.name != CODEX.name:
        return program
    server = {"command": tools[0], "args": tools[1:], **LOADED_TOOLS}
    users_settings = program_settings.parse(environ.get(_CODEX_SETTINGS, ""))
    settings = program_settings.merged(users_settings, {"mcp_servers": {TOOL_SERVER: server}})
    return replace(program, env={**program.env, _CODEX_SETTINGS: json.dumps(settings)})


def with_usage_plugin(program: Program, scratch: Path, workspaces: Workspaces) -> Program:
    """If `program` is opencode, return a copy that loads Tessera's usage-reporting plugin.

    The plugin's file is copied to `scratch`. Other agent programs are returned unchanged.

    By default, opencode reports too little: only the last LLM request for each prompt, and nothing when the
    provider's usage limit is reached. Tessera therefore loads a plugin that reports every request and every
    usage limit error.

    The plugin reports over the existing Agent Client Protocol connection. This works in any sandbox, and the
    worker does not have to read opencode's files. In version 2 a plugin runs in another process, so it
    reports on stderr instead.
    """
    if program.name != OPENCODE.name:
        return program
    environ = user_environment(workspaces)
    settings = program_settings.parse({**environ, **program.env}.get(INLINE_SETTINGS, ""))
    if is_version_2(program.command[0]):
        keys = _api_keys(stored_logins(environ), scratch) if workspaces.sandbox else {}
        # Without `execute`, the tools of MCP servers are offered directly instead of through JavaScript.
        settings = program_settings.merged({"tools": {"execute": False}}, keys, settings)
        directory = scratch / "plugin"
        directory.mkdir(exist_ok=True)
        shutil.copy(_PLUGIN_2, directory / "index.js")
        settings["plugins"] = [*settings.get("plugins", ()), str(directory)]
        return replace(
            program, env={**program.env, **_PASSES_ON_STDERR, INLINE_SETTINGS: json.dumps(settings)}
        )
    plugin = Path(shutil.copy(_PLUGIN, scratch))
    settings["plugin"] = [*settings.get("plugin", ()), plugin.as_uri()]
    return replace(program, env={**program.env, **_NO_RETRIES, INLINE_SETTINGS: json.dumps(settings)})


def _api_keys(logins: dict[str, Settings], scratch: Path) -> Settings:
    """Return settings that give a sandbox the stored API keys. Files keep them out of its environment."""
    providers = {}
    for number, (name, login) in enumerate(logins.items()):
        if login["type"] == "key":
            file = scratch / f"key-{number}"
            file.write_text(login["key"])
            providers[name] = {"options": {"apiKey": f"{{file:{file}}}"}}
    return {"provider": providers}
