"""Register sessions of older Codex releases with the wake service, which sends them prompts.

Codex 0.177 lists its open conversations, so the wake service finds them by itself. Earlier releases do not,
so a hook registers each session when it starts.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import psutil

from tessera.agent_programs.codex import CODEX
from tessera.wake import gita_registry
from tessera.wake.client import Client
from tessera.wake.foreground import SHELLS
from tessera.wake.limits import SESSION_ACK_SECONDS
from tessera.wake.processes import started
from tessera.wake.run_terminal import ENDPOINT_VARIABLE
from tessera.wake.sessions import running_programs

PATH_CHARS_MAX: Final = 2_000  # Keeps the registration within its size limit.
_ONE_RUN: Final = frozenset({"exec", "e"})  # Codex drops messages queued for these subcommands.
_SERVER: Final = "app-server"  # Runs the turns and hooks of many terminals.
_TERMINAL_VARIABLES: Final = frozenset({"TMUX", "TMUX_PANE", ENDPOINT_VARIABLE})


def own_variables(environ: Mapping[str, str]) -> Mapping[str, str]:
    """Return `environ`, without any variables that may describe the wrong terminal.

    One Codex server serves several terminals, and its hooks inherit the environment of the terminal that
    started it. Terminal variables are therefore removed if that server started this process.
    """
    agent = _agent()
    if agent is None or _SERVER not in running_programs.words(agent):
        return environ
    return {name: value for name, value in environ.items() if name not in _TERMINAL_VARIABLES}


def register(payload: dict[str, Any], client: Client, environ: Mapping[str, str]) -> str | None:
    """Register a Codex session to get wake-up prompts through `codex queue`. Return its endpoint id.

    `codex queue` will run with the session's executable, configuration directory and PATH.

    Return None without registering if the session was started by `codex exec` or is outside all known
    repositories. Sessions that the wake service can find by itself are skipped too.
    """
    session, folder = payload.get("session_id"), payload.get("cwd")
    if not isinstance(session, str) or not isinstance(folder, str):
        return None
    repo = gita_registry.user_registry().name_of(Path(folder))
    agent = _agent()
    if (
        repo is None
        or agent is None
        or not {*_ONE_RUN, _SERVER}.isdisjoint(running_programs.words(agent)[1:])
    ):
        return None
    path = environ.get("PATH")
    program = running_programs.executable(agent)
    if Path(program).name != "codex":  # Started through a wrapper script.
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
    ancestors = psutil.Process(os.getpid()).parents()
    return next((process for process in ancestors if process.name().lstrip("-") not in SHELLS), None)
