"""Start Python processes by forking one that has already imported Tessera.

Imports are most of the CPU time of a short command or a new service. A fork is still a child of the test,
with the requested arguments, environment, directory and standard streams. It differs from a new interpreter
in `sys.modules`, and in the command line and environment that `ps` shows. It does not inherit changes to the
test's umask or resource limits, and finalizes no objects at exit. Tests of those need the `new_interpreters`
fixture, or an interpreter option such as `-P`.
"""

from __future__ import annotations

import atexit
import ctypes
import inspect
import os
import pickle
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Any

import pytest

_PR_SET_CHILD_SUBREAPER = 36
_PlainPopen = subprocess.Popen
_EXECUTE_CHILD = inspect.signature(_PlainPopen._execute_child)
_PIPE_ENDS = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
_OPTIONS = {"stdin", "stdout", "stderr", "env", "cwd", "text", "encoding", "bufsize", "start_new_session"}
_lock = threading.Lock()


def _read_at_startup(env: Mapping[str, str]) -> dict[str, str]:
    return {
        name: env[name]
        for name in env
        if name.startswith(("PYTHON", "LANG", "LC_", "LD_", "OTEL_", "COVERAGE_"))
    }


def _network() -> str | None:
    return os.readlink("/proc/thread-self/ns/net") if sys.platform == "linux" else None


_STARTUP_ENV = _read_at_startup(os.environ)
_STARTUP_NETWORK = _network()


class Popen(_PlainPopen):
    """A `subprocess.Popen` that forks `python -m`, `python -c` and scripts, and starts the rest as usual."""

    def __init__(self, args: Any, **options: Any) -> None:
        self._env = dict(os.environ if options.get("env") is None else options["env"])
        self._forks = (
            sys.platform == "linux"
            and isinstance(args, list | tuple)
            and args[0] == sys.executable
            and (args[1] in ("-m", "-c") or str(args[1]).endswith(".py"))
            and "pytest" not in args  # it warns about plugins that are already imported
            and options.keys() <= {*_OPTIONS, "pass_fds"}
            and not options.get("pass_fds")
            and _read_at_startup(self._env) == _STARTUP_ENV
            and _network() == _STARTUP_NETWORK  # a fork is in the network namespace of the server
        )
        super().__init__(args, **options)

    def _execute_child(self, *arguments: Any) -> None:
        if not self._forks:
            super()._execute_child(*arguments)
            return
        given = _EXECUTE_CHILD.bind(self, *arguments).arguments
        streams = (given["p2cread"], given["c2pwrite"], given["errwrite"])
        self.pid = _fork(
            [number if stream == -1 else stream for number, stream in enumerate(streams)],
            argv=list(map(os.fsdecode, self.args[1:])),
            env={name: os.fsdecode(value) for name, value in self._env.items()},
            cwd=os.path.abspath(given["cwd"] or "."),
            new_session=given["start_new_session"],
        )
        self._child_created = True
        self._close_pipe_fds(*(given[name] for name in _PIPE_ENDS))


@pytest.fixture(scope="module", autouse=True)
def fork_python() -> Iterator[None]:
    """Use `Popen` for every subprocess."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(subprocess, "Popen", Popen)
        yield


@pytest.fixture
def new_interpreters(monkeypatch: pytest.MonkeyPatch) -> None:
    """Start Python processes as usual, for a test of their start, their exit or what `ps` shows."""
    monkeypatch.setattr(subprocess, "Popen", _PlainPopen)
    monkeypatch.delenv("COVERAGE_PROCESS_START", raising=False)  # it would import further modules


def _fork(streams: list[int], **request: Any) -> int:
    """Have the server create an orphan, adopt it, and return its process id."""
    prctl = ctypes.CDLL(None).prctl
    with _lock:
        server = _server()
        prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        try:
            socket.send_fds(server, [pickle.dumps(request)], streams)
            return int(server.recv(32))
        finally:
            prctl(_PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)


@cache
def _server() -> socket.socket:
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        command = [sys.executable, "-P", Path(__file__).with_name("preloaded_server.py")]
        process = _PlainPopen(command, stdin=theirs, stdout=subprocess.DEVNULL, env=_STARTUP_ENV)
    atexit.register(process.wait)
    atexit.register(ours.close)
    atexit.register(process.kill)
    assert ours.recv(32) == b"ready", "the fork server did not start"
    return ours
