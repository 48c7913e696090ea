"""The process that `preloaded.Popen` forks. It serves requests on standard input, until that is closed."""

from __future__ import annotations

import atexit
import gc
import os
import pickle
import runpy
import signal
import socket
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib import import_module
from types import ModuleType
from typing import Any

REQUEST_BYTES_MAX = 1 << 18
MODULES = (
    "tessera.opening",
    "tessera.cli.message",
    "tessera.cli.service",
    "tessera.cli.wake.metrics",
    "tessera.cli.workers.apps",
    "tessera.cli.workers.work",
    "tessera.client",
    "tessera.durable",
    "tessera.messages.mail",
    "tessera.server.lifecycle",
    "tessera.storage.postgres.engine",
    "tessera.storage.sqlite.thread_engine",
    "tessera.testing",
    "tessera.wake.server.daemon",
    "tessera.wake.hooks",
)


def preload() -> None:
    for name in MODULES:
        import_module(name)
    for row in import_module("tessera.api.operations").OPERATIONS.values():
        assert row.function
    dict(import_module("tessera.storage.catalogue").stores())
    templates = import_module("tessera.server.pages.rendering")._environment()
    for name in templates.list_templates():
        templates.get_template(name)
    gc.freeze()  # otherwise the collector makes each fork copy every page


def serve() -> list[str]:
    """Fork twice for each request, so that the test can adopt the grandchild. Return its arguments there."""
    with socket.socket(fileno=os.dup(0)) as channel:
        channel.send(b"ready")
        while True:
            request, streams, _, _ = socket.recv_fds(channel, REQUEST_BYTES_MAX, 3)
            if not request:
                os._exit(0)
            ours, theirs = socket.socketpair()
            with ours, theirs:
                if (child := os.fork()) == 0:
                    if os.fork():
                        os._exit(0)
                    argv = enter(streams, **pickle.loads(request))
                    theirs.send(b"%d" % os.getpid())
                    theirs.recv(1)  # until it has been adopted
                    return argv
                theirs.close()
                for stream in streams:
                    os.close(stream)
                os.waitpid(child, 0)
                if pid := ours.recv(32):
                    ours.send(b".")
                channel.send(pid or b"the fork failed")


def enter(streams: list[int], argv: list[str], env: dict[str, Any], cwd: str, new_session: bool) -> list[str]:
    """Give this process the state that a new interpreter would have."""
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        os.dup2(streams[number], number)
        os.close(streams[number])
        old = getattr(sys, name)
        buffering = 1 if name == "stderr" or old.write_through else -1
        new = os.fdopen(number, old.mode, buffering, old.encoding, old.errors, "\n", closefd=False)
        setattr(sys, name, new)
        setattr(sys, f"__{name}__", new)
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(env)
    time.tzset()
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    if new_session:
        os.setsid()
    return argv


def run(first: str, *rest: str) -> None:
    """Do what `python` does with these arguments."""
    sys.path.insert(0, os.getcwd() if first in ("-m", "-c") else os.path.dirname(os.path.abspath(first)))
    sys.argv = [first, *rest]
    if first == "-m":
        runpy.run_module(sys.argv.pop(1), run_name="__main__", alter_sys=True)
    elif first == "-c":
        main = sys.modules["__main__"] = ModuleType("__main__")
        exec(sys.argv.pop(1), vars(main))
    else:
        runpy.run_path(first, run_name="__main__")


@contextmanager
def quick_exit() -> Iterator[None]:
    """End the process before the interpreter frees its modules, which would copy nearly every page."""
    codes: list[object] = []
    atexit.register(_exit, codes)  # the first handler runs last
    try:
        yield
        sys.exit(0)
    except SystemExit as end:
        codes.append(end.code)
        raise


def _exit(codes: list[object]) -> None:
    if codes and isinstance(codes[0], int):
        with suppress(OSError, ValueError):
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(codes[0])


if __name__ == "__main__":
    with quick_exit():
        preload()
        run(*serve())
