"""Report what a sandboxed agent program needs to reach its model and its MCP servers."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from tessera.agent_programs import PROGRAMS, claude, opencode
from tessera.core.text.safe_text import visible
from tessera.repository.config import FILE, TeamConfig
from tessera.repository.git.checkout import Checkout
from tessera.repository.permissions.hosts import AllowList
from tessera.repository.processes import program_settings
from tessera.repository.sandbox import allowed_hosts, package_settings, toolchains
from tessera.team.agents.launching import mcp_servers

_PROXIES: Final = ("HTTPS_PROXY", "HTTP_PROXY", "https_proxy", "http_proxy")  # hidden if they have a password
_AWS: Final = (
    *("AWS_PROFILE", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_ROLE_ARN"),
    *("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE"),
)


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
    if needs := list(mcp_servers.unmet(_executables(team_config), checkout, environ, granted, allowed)):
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
