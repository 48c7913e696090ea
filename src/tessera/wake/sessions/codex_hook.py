"""Registering a Codex session that only its hook tells of.

Codex 0.177 tells which conversations are open, and the service finds them. An earlier release does not. Its
session becomes an endpoint when its hook says that it has begun.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import psutil

from tessera.core.clock_and_chance import real_runtime
from tessera.wake import gita_registry
from tessera.wake.client import Client
from tessera.wake.endpoints.tmux import SHELLS
from tessera.wake.limits import SESSION_ACK_SECONDS
from tessera.wake.processes import started
from tessera.wake.run_terminal import ENDPOINT_VARIABLE
from tessera.wake.sessions import running_programs
from tessera.wake.sessions.config_folders import home_of

PATH_CHARS_MAX: Final = 2_000  # a registration has room for no more
_ONE_RUN: Final = frozenset({"exec", "e"})  # Codex loses what is queued for these
_SERVER: Final = "app-server"  # runs the turns of many terminals, and their hooks
_OF_A_TERMINAL: Final = frozenset({"TMUX", "TMUX_PANE", ENDPOINT_VARIABLE})


def own_variables(environ: Mapping[str, str]) -> Mapping[str, str]:
    """The variables of this hook that belong to its session. Codex's server hands on those of the terminal
    that has started it, and most sessions live in another one.
    """
    agent = _agent()
    if agent is None or _SERVER not in running_programs.words(agent):
        return environ
    return {name: value for name, value in environ.items() if name not in _OF_A_TERMINAL}


def register(payload: dict[str, Any], client: Client, environ: Mapping[str, str]) -> str | None:
    """Make the session's queue an endpoint. The command is called as the session has it: by its full path,
    with its configuration folder and its PATH. None for `codex exec`, for a session of Codex's server, which
    the service finds by itself, and outside of every known repository.
    """
    session, folder = payload.get("session_id"), payload.get("cwd")
    if not isinstance(session, str) or not isinstance(folder, str):
        return None
    repo = gita_registry.Registry(gita_registry.registry_path(), real_runtime()).name_of(Path(folder))
    agent = _agent()
    if (
        repo is None
        or agent is None
        or not {*_ONE_RUN, _SERVER}.isdisjoint(running_programs.words(agent)[1:])
    ):
        return None
    path = environ.get("PATH")
    program = running_programs.executable(agent)
    if Path(program).name != "codex":  # a script that starts it
        program = shutil.which("codex", path=path) or "codex"
    kept = {"CODEX_HOME": str(home_of("codex", environ))} | (
        {"PATH": path} if path and len(path) <= PATH_CHARS_MAX else {}
    )
    answer = client.call(
        "register",
        name=f"codex {session}",
        repos=[repo],
        kind="hook",
        harness="codex",
        replace=True,
        target={
            "command": [program, "queue", f"--thread={session}", "--message={text}"],
            "cwd": folder,
            "environment": kept,
        },
        ack_timeout_s=SESSION_ACK_SECONDS,
        owner={"pid": agent.pid, "start": started(agent.pid)},
    )
    endpoint_id: str = answer["endpoint_id"]
    return endpoint_id


def _agent() -> psutil.Process | None:
    """The process that called this hook: the nearest one above that is no shell."""
    above = psutil.Process(os.getpid()).parents()
    return next((one for one in above if one.name().lstrip("-") not in SHELLS), None)
