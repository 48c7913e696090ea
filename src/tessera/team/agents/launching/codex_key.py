"""Let a started Codex use `CODEX_API_KEY`, as `codex exec` does. Its app server ignores that variable."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from tessera.agent_programs.codex import CODEX
from tessera.repository.processes import program_settings
from tessera.team.agents.launching.programs import Program

_CODEX_STORE: Final = "cli_auth_credentials_store"
_CODEX_LOG_IN: Final = {
    "DEFAULT_AUTH_REQUEST": '{"methodId": "api-key"}'
}  # the adapter then reads the variable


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
