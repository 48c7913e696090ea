"""Tell the user what a sandboxed agent program needs to reach its model."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from tessera.agent_programs import PROGRAMS, claude, opencode
from tessera.swarm.config import FILE, Swarm
from tessera.swarm.processes import program_settings
from tessera.swarm.sandbox import variables

_PROXIES: Final = ("HTTPS_PROXY", "HTTP_PROXY", "https_proxy", "http_proxy")  # hidden if they have a password
_AWS: Final = (
    *("AWS_PROFILE", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_ROLE_ARN"),
    *("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE"),
)


def warnings(swarm: Swarm, environ: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning if the sandbox hides a login, cloud credentials or a proxy that agents seem to need.

    They are not passed in automatically, because they give access to more than the model.
    """
    sandbox = swarm.sandbox
    if not sandbox.enabled:
        return
    if sys.platform == "darwin" and _needs_keychain(swarm, {**environ, **swarm.workspace.env}):
        yield claude.KEYCHAIN_ADVICE
    logins = opencode.stored_logins(environ) if opencode.OPENCODE.name in _executables(swarm) else {}
    if hidden := ", ".join(name for name, login in logins.items() if login["type"] != "key"):
        yield (
            f"in the sandbox, opencode 2 cannot use your login to {hidden}. Give it an API key with"
            f" `opencode auth login`, or set `enabled = false` under [sandbox] in {FILE}"
        )
    names, paths = _cloud_credentials(swarm, {**environ, **swarm.workspace.env})
    names += _PROXIES if sandbox.network == "open" else ()  # otherwise Tessera's own proxy connects
    visible = {*variables.inherited(environ, sandbox.env), *swarm.workspace.env}
    names = [name for name in dict.fromkeys(names) if name in environ and name not in visible]
    readable = [Path(path).expanduser() for path in (*sandbox.read, *sandbox.write)]
    paths = [
        path
        for path in dict.fromkeys(paths)
        if os.path.exists(full := os.path.expanduser(path))
        and not any(each.is_relative_to(full) for each in readable)
    ]
    settings = (("env", sandbox.env, names), ("read", sandbox.read, paths))
    if lines := "".join(f"\n  {key} = {json.dumps([*old, *new])}" for key, old, new in settings if new):
        yield (
            "the sandbox hides credentials that the agents may need to reach their model. To share them with"
            f" the agents and their commands, set under [sandbox] in {FILE}:{lines}"
        )


def _executables(swarm: Swarm) -> set[str]:
    blocks = list(filter(None, (*swarm.agents, swarm.review.agent)))
    commands = [block.runs for block in blocks] + [one.program for block in blocks for one in block.fallback]
    return {Path(command.split()[0]).name for command in commands if command}


def _needs_keychain(swarm: Swarm, environ: Mapping[str, str]) -> bool:
    """Return True if the swarm may run Claude Code, which has no login that a sandbox can get."""
    if claude.CLAUDE.name not in _executables(swarm):
        return False
    settings = program_settings.read(claude.CLAUDE, environ)
    return claude.needs_keychain(settings, program_settings.variables(claude.CLAUDE, settings, environ))


def _cloud_credentials(swarm: Swarm, environ: Mapping[str, str]) -> tuple[list[str], list[str]]:
    """Return the variables and paths in which the agents' cloud providers look for credentials."""
    names: list[str] = []
    paths: list[str] = []
    for block in filter(None, (*swarm.agents, swarm.review.agent)):
        if program := PROGRAMS.get(block.executable):
            settings = program_settings.read(program, environ)
            seen = program_settings.variables(program, settings, environ)
            urls = " ".join(
                url for each in program.providers(settings, seen, block.model) for url in each.urls
            )
            if "//bedrock" in urls and not seen.get("AWS_BEARER_TOKEN_BEDROCK"):
                names += _AWS
                paths += ["~/.aws", *(seen.get(name, "") for name in _AWS if name.endswith("_FILE"))]
            if "aiplatform" in urls:
                names.append("GOOGLE_APPLICATION_CREDENTIALS")
                paths.append(seen.get("GOOGLE_APPLICATION_CREDENTIALS", "~/.config/gcloud"))
    return names, paths
