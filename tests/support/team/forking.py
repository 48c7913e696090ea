"""Start a team's Python processes by forking one that has imported them. See `tests/support/preloaded.py`.

This module is also the main program of that process. A forked `tessera up` forks its workers too.
"""

from __future__ import annotations

import atexit
import os
import runpy
import socket
import subprocess
import sys
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any
from unittest import mock

from tests.support import preloaded, preloaded_server

PlainPopen = preloaded.Popen.__base__
MODULES = (
    "tessera.cli.workers.plan_files",
    "tessera.cli.workers.work",
    "tessera.repository.forges.connect",
    "tessera.team.supervisor.lander",
    "tessera.landing.poller",
    "tessera.team.agents.acp",
    "tessera.repository.sandbox.bubblewrap",
    "tessera.team.supervisor.app_workers",
    "tessera.team.supervisor.up",
    "tessera.team.supervisor.workers",
)
_inherited: list[socket.socket] = []  # the server of a forked `tessera up`


class Popen(preloaded.Popen):
    """Forks `python -P -m MODULE`, except in a worktree, whose processes are found by their environment."""

    def __init__(self, args: Any, **options: Any) -> None:
        is_module = isinstance(args, list | tuple) and tuple(args[:3]) == (sys.executable, "-P", "-m")
        self._plain_args = args
        self._forks = False
        if is_module and "TESSERA_WORKTREE" not in (options.get("env") or {}):
            with mock.patch.object(preloaded, "_server", _server):
                super().__init__([args[0], *args[2:]], **options)
        else:
            PlainPopen.__init__(self, args, **options)

    def _execute_child(self, _: Any, *arguments: Any) -> None:
        super()._execute_child(self._plain_args, *arguments)


@cache
def _server() -> socket.socket:
    if _inherited:
        return _inherited[0]
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        command = [sys.executable, "-m", __name__]
        root = Path(__file__).parents[3]
        process = PlainPopen(
            command, stdin=theirs, stdout=subprocess.DEVNULL, cwd=root, env=preloaded._STARTUP_ENV
        )
    for action in (process.wait, ours.close, process.kill):
        atexit.register(action)
    assert ours.recv(32) == b"ready", "the fork server did not start"
    return ours


def _main() -> None:
    del sys.path[0]  # as with `-P`
    for name in MODULES:
        import_module(name)
    import_module("acp.schema").SessionNotification.model_rebuild()
    preloaded_server.preload()
    argv = preloaded_server.serve()
    if "up" in argv:
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        if os.fork():
            theirs.close()
            assert ours.recv(32) == b"ready"
            _inherited.append(ours)
            subprocess.Popen = Popen
        else:
            with ours, theirs:
                os.dup2(theirs.fileno(), 0)
            argv = preloaded_server.serve()
    sys.argv = argv[1:]
    runpy.run_module(argv[1], run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    with preloaded_server.quick_exit():
        _main()
