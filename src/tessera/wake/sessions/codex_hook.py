"""A Codex startup hook that registers the new session to receive wake-up prompts.

Only releases before Codex 0.177 need this. From 0.177 on, Tessera finds the sessions automatically.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import psutil

from tessera.agent_programs.codex import CODEX
from tessera.core.runtime import Runtime
from tessera.core.system.processes import PROCESS_ERRORS
from tessera.wake import gita
from tessera.wake.client import ENDPOINT_VARIABLE, Client
from tessera.wake.limits import SESSION_ACK_SECONDS
from tessera.wake.processes import program_name, started
from tessera.wake.sessions import running_programs
from tessera.wake.terminals.foreground import SHELLS

PATH_CHARS_MAX: Final = 2_000  # Keeps the registration within its size limit.
_ONE_RUN: Final = frozenset({"exec", "e"})  # Codex drops messages queued for these subcommands.
_SERVER: Final = "app-server"  # Runs the turns and hooks of many terminals.
_TERMINAL_VARIABLES: Final = frozenset({"TMUX", "TMUX_PANE", ENDPOINT_VARIABLE})


def own_variables(environ: Mapping[str, str]) -> Mapping[str, str]:
    """Return `environ`, without any variables that may describe the wrong terminal.

    Codex can serve several terminals from one background server, which keeps the first terminal's
    environment. Terminal variables are therefore dropped when this process runs under that server.
    """
    agent = _agent()
    if agent is None or _SERVER not in running_programs.words(agent):
        return environ
    return {name: value for name, value in environ.items() if name not in _TERMINAL_VARIABLES}


def register(
    payload: dict[str, Any], client: Client, environ: Mapping[str, str], runtime: Runtime
) -> str | None:
    """Register a Codex session to get wake-up prompts through `codex queue`.

    `codex queue` will run with the session's executable, configuration directory and PATH.

    Return the registration's id, or None if the session is skipped. A session is skipped if it:

    - was started by `codex exec`
    - runs in Codex's background server, where Tessera finds it automatically
    - is outside the repositories listed in gita (a multi-repository tool)
    """
    session = payload.get("session_id")
    folder = payload.get("cwd")
    if not isinstance(session, str) or not isinstance(folder, str):
        return None
    repo = gita.user_registry(runtime).name_of(Path(folder))
    agent = _agent()
    if (
        repo is None
        or agent is None
        or not {*_ONE_RUN, _SERVER}.isdisjoint(running_programs.words(agent)[1:])
    ):
        return None
    path = environ.get("PATH")
    program = running_programs.executable(agent)
    if program_name(program) != "codex":  # Started through a wrapper script.
        program = shutil.which("codex", path=path) or "codex"
    environment = {CODEX.config_variable: str(CODEX.config_directory(environ))} | (
        {"PATH": path} if path and len(path) <= PATH_CHARS_MAX else {}
    )
    response = client.call(
        "register",
        name=f"codex {session}",
        repos=[repo],
        kind="hook",
        harness="codex",
        replace=True,
        target={
            "command": [program, "queue", f"--thread={session}", "--message={text}"],
            "cwd": folder,
            "environment": environment,
        },
        ack_timeout_s=SESSION_ACK_SECONDS,
        owner={"pid": agent.pid, "start": started(agent.pid)},
    )
    return response["endpoint_id"]


def _agent() -> psutil.Process | None:
    """Return the process that ran this hook, which is the nearest ancestor that is not a shell."""
    with suppress(*PROCESS_ERRORS):
        for process in psutil.Process(os.getpid()).parents():
            if running_programs.name_of(process).lstrip("-") not in SHELLS:
                return process
    return None
