"""Warn about what the sandbox hides from agent programs."""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from tessera.agent_programs import PROGRAMS, claude, opencode
from tessera.agent_programs.claude import CLAUDE
from tessera.agent_programs.record import AgentProgram, Settings, table
from tessera.core.text.safe_text import visible
from tessera.repository.config import FILE, TeamConfig
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.state_directory import homes
from tessera.repository.permissions import hosts
from tessera.repository.permissions.hosts import AllowList
from tessera.repository.processes import environment, program_settings
from tessera.repository.sandbox import allowed_hosts, package_settings, toolchains
from tessera.team.agents.launching import logins

_PROXIES: Final = ("HTTPS_PROXY", "HTTP_PROXY", "https_proxy", "http_proxy")  # hidden if they have a password
_AWS: Final = (
    *("AWS_PROFILE", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_ROLE_ARN"),
    *("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE"),
)
_OWN_SERVER: Final = "tessera"  # started agents get Tessera's tools in another way
_IN_PROJECT: Final = {"codex": (".codex/config.toml",), "opencode": ("opencode.json", "opencode.jsonc")}
# These download the server when it starts.
_RUNNERS: Final = {
    **dict.fromkeys(("npx", "pnpx", "bunx"), ("registry.npmjs.org:443",)),
    **dict.fromkeys(("uvx", "pipx"), ("pypi.org:443", "files.pythonhosted.org:443")),
}


def all_warnings(team_config: TeamConfig, checkout: Checkout, environ: Mapping[str, str]) -> list[str]:
    """Return the warnings about the agents' models and about their MCP servers."""
    return [*warnings(team_config, environ), *of_mcp_servers(team_config, checkout, environ)]


def warnings(team_config: TeamConfig, environ: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning if the sandbox hides a login, cloud credentials or a proxy that agents seem to need.

    They are not passed in automatically, because they give access to more than the model.
    """
    sandbox = team_config.sandbox
    if not sandbox.enabled:
        return
    if sys.platform == "darwin" and _needs_keychain(team_config, {**environ, **team_config.workspace.env}):
        yield claude.KEYCHAIN_ADVICE
    logins = opencode.stored_logins(environ) if opencode.OPENCODE.name in _executables(team_config) else {}
    if hidden := ", ".join(name for name, login in logins.items() if login["type"] != "key"):
        yield (
            f"in the sandbox, opencode 2 cannot use your login to {hidden}. Give it an API key with"
            f" `opencode auth login`, or set `enabled = false` under [sandbox] in {FILE}"
        )
    names, paths = _cloud_credentials(team_config, {**environ, **team_config.workspace.env})
    names += _PROXIES if sandbox.network == "open" else ()  # otherwise Tessera's own proxy connects
    passed = {*toolchains.passed_variables(environ, sandbox.env), *team_config.workspace.env}
    names = [name for name in dict.fromkeys(names) if name in environ and name not in passed]
    readable = [Path(path).expanduser() for path in (*sandbox.read, *sandbox.write)]
    paths = [
        path
        for path in dict.fromkeys(paths)
        if os.path.exists(full := os.path.expanduser(path))
        and not any(each.is_relative_to(full) or Path(full).is_relative_to(each) for each in readable)
    ]
    if lines := _line("env", sandbox.env, names) + _line("read", sandbox.read, paths):
        yield (
            "the sandbox hides credentials or certificates that the agents may need to reach their model. To"
            f" share them with the agents and their commands, set under [sandbox] in {FILE}:{lines}"
        )


def of_mcp_servers(team_config: TeamConfig, checkout: Checkout, environ: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning if the sandbox hides the files or blocks the hosts of the user's MCP servers."""
    sandbox = team_config.sandbox
    if not sandbox.enabled:
        return
    detected = allowed_hosts.preview(checkout, team_config.workspace) if sandbox.network == "packages" else ()
    allowed = None if sandbox.network == "open" else AllowList.of([*detected, *sandbox.listed_hosts])
    granted = [checkout.root / os.path.expanduser(path) for path in (*sandbox.read, *sandbox.write)]
    if needs := list(unmet(_executables(team_config), checkout, environ, granted, allowed)):
        names = ", ".join(dict.fromkeys(visible(each.server) for each in needs))
        lines = _line("read", sandbox.read, [path for each in needs for path in each.paths])
        lines += _line("hosts", sandbox.hosts, [host for each in needs for host in each.hosts])
        yield (
            f"these MCP servers will not work in the sandbox: {names}. To let the agents and their commands"
            f" use them, set under [sandbox] in {FILE}:{lines}"
        )


def _line(setting: str, old: Sequence[str], new: Sequence[str]) -> str:
    return f"\n  {setting} = {json.dumps([*dict.fromkeys([*old, *new])], ensure_ascii=False)}" if new else ""


def _executables(team_config: TeamConfig) -> set[str]:
    blocks = list(filter(None, (*team_config.agents, team_config.review.agent)))
    commands = [block.runs for block in blocks] + [one.program for block in blocks for one in block.fallback]
    return {Path(command.split()[0]).name for command in commands if command}


def _needs_keychain(team_config: TeamConfig, environ: Mapping[str, str]) -> bool:
    """Return True if the team may run Claude Code, which has no login that a sandbox can get."""
    if claude.CLAUDE.name not in _executables(team_config):
        return False
    settings = program_settings.read(claude.CLAUDE, environ)
    return claude.needs_keychain(settings, program_settings.variables(claude.CLAUDE, settings, environ))


def _cloud_credentials(team_config: TeamConfig, environ: Mapping[str, str]) -> tuple[list[str], list[str]]:
    """Return the variables and paths with the agents' cloud credentials and client certificates."""
    names: list[str] = []
    paths: list[str] = []
    for block in filter(None, (*team_config.agents, team_config.review.agent)):
        if program := PROGRAMS.get(block.executable):
            settings = program_settings.read(program, environ)
            seen = program_settings.variables(program, settings, environ)
            urls = " ".join(
                url for each in program.providers(settings, seen, block.model) for url in each.urls
            )
            if "//bedrock" in urls and not seen.get("AWS_BEARER_TOKEN_BEDROCK"):
                names += _AWS
                paths += ["~/.aws", *(seen.get(name, "") for name in _AWS if name.endswith("_FILE"))]
            if program is claude.CLAUDE:
                names += package_settings.CLIENT_CERTIFICATE_VARIABLES
                paths += [seen.get(name, "") for name in package_settings.CLIENT_CERTIFICATE_VARIABLES]
            if "aiplatform" in urls:
                names.append("GOOGLE_APPLICATION_CREDENTIALS")
                paths.append(seen.get("GOOGLE_APPLICATION_CREDENTIALS", "~/.config/gcloud"))
    return names, paths


class Needs(NamedTuple):
    """The paths and allow list entries without which an MCP server does not work in the sandbox."""

    server: str
    paths: list[str]
    hosts: list[str]


def unmet(
    programs: Collection[str],
    checkout: Checkout,
    environ: Mapping[str, str],
    granted: Collection[Path],
    allowed: AllowList | None,
) -> Iterator[Needs]:
    """Yield what the servers of `programs` lack.

    `granted` has the paths that `[sandbox]` adds. `allowed` is None if the network is open.
    """
    tools = [*granted, *toolchains.find(environ, Path.home(), *homes())]
    for program in (PROGRAMS[name] for name in sorted(programs) if name in PROGRAMS):
        readable = [*tools, *_linked(program, environ)]
        for name, server in _servers(program, checkout, environ).items():
            if name == _OWN_SERVER or server.get("enabled") is False or server.get("disabled"):
                continue
            words = [environment.expand(word, environ) for word in _words(server)]
            files = (file for word in words if (file := _hidden_file(word, checkout)))
            paths = [_shown(file) for file in files if not any(map(file.is_relative_to, readable))]
            entries = [each for each in _entries(words) if allowed and not _allows(allowed, each)]
            if paths or entries:
                yield Needs(name, paths, entries)


def _servers(program: AgentProgram, checkout: Checkout, environ: Mapping[str, str]) -> dict[str, Settings]:
    if program is CLAUDE:
        state = logins.claude_state(environ)
        projects = (
            table(state, "projects", str(each)) for each in (checkout.common_dir.parent, checkout.root)
        )
        layers = [state, program_settings.read_file(checkout.root / ".mcp.json"), *projects]
    else:
        own = (program_settings.read_file(checkout.root / name) for name in _IN_PROJECT.get(program.name, ()))
        layers = [program_settings.read(program, environ), *own]
    places = (("mcpServers",), ("mcp_servers",), ("mcp",), ("mcp", "servers"))
    found = (table(layer, *keys) for layer in layers for keys in places)
    return {name: table(server) for servers in found for name, server in servers.items()}


def _words(server: Settings) -> Iterator[str]:
    for key in ("command", "args", "url", "httpUrl", "cwd"):
        value = server.get(key)
        yield from (each for each in (value if isinstance(value, list) else [value]) if isinstance(each, str))


def _hidden_file(word: str, checkout: Checkout) -> Path | None:
    """Return the absolute path that an argument names, unless it is the whole home directory or checkout."""
    path = Path(os.path.expanduser(re.sub(r"^--?[\w-]+=", "", word)))
    if not path.is_absolute() or not os.path.exists(path) or Path.home().is_relative_to(path):
        return None
    return None if path == checkout.root else toolchains.of_program(path, Path.home())[-1]


def _linked(program: AgentProgram, environ: Mapping[str, str]) -> Iterator[Path]:
    for part in program.directories:
        yield from (path for pattern in part.linked for path in part.path(environ).absolute().glob(pattern))


def _entries(words: list[str]) -> Iterator[str]:
    yield from _RUNNERS.get(Path(words[0]).name, ()) if words else ()
    yield from filter(None, (hosts.entry_for_url(word) for word in words if "://" in word))


def _allows(allowed: AllowList, entry: str) -> bool:
    target = hosts.endpoint(entry)
    return target is None or allowed.allows(target)


def _shown(path: Path) -> str:
    return f"~/{path.relative_to(Path.home())}" if path.is_relative_to(Path.home()) else str(path)
