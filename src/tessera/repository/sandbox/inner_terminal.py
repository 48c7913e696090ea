"""Run a sandboxed interactive program on a separate terminal, and connect that to the user's terminal.

With direct access to the user's terminal, the program could inject keystrokes that the user's shell would
then execute.
"""

from __future__ import annotations

import os
import select
import signal
import termios
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from tessera.core.system.child_process import ChildProcess
from tessera.repository.processes.launcher import Command
from tessera.wake.terminals.run_terminal import READ_BYTES, raw_terminal

POLL_SECONDS: Final = 0.1
# Opening a terminal makes it the controlling terminal of the new session, which needs SIGWINCH and SIGINT.
_ON_TERMINAL: Final = ("/bin/sh", "-c", 'exec "$@" <>"$0" >&0 2>&0')


def run(command: Command, directory: Path) -> int:
    """Run a command until it exits, kill the rest of its process group, and return its exit code."""
    master, slave = os.openpty()

    def resize(*_: object) -> None:
        if os.isatty(0):
            termios.tcsetwinsize(master, termios.tcgetwinsize(0))

    with ExitStack() as cleanup:
        cleanup.callback(os.close, master)
        cleanup.callback(os.close, slave)
        cleanup.callback(signal.signal, signal.SIGWINCH, signal.signal(signal.SIGWINCH, resize))
        resize()
        argv = [*_ON_TERMINAL, os.ttyname(slave), *command.argv]
        with raw_terminal(), ChildProcess(argv, env=command.env, cwd=directory) as process:
            _copy(master, process)
    return process.reap()


def _copy(master: int, process: ChildProcess) -> None:
    """Relay the user's keystrokes to `process` and print its output, until it exits."""
    os.set_blocking(master, False)
    sources = [master, 0]  # descriptors 0 and 1 are the user's terminal
    keys = b""
    while True:
        if has_exited := process.has_exited():
            process.signal(signal.SIGKILL)  # its children could write forever
        readable, writable, _ = select.select(sources, [master] if keys else [], [], POLL_SECONDS)
        with suppress(BlockingIOError):
            if master in readable:
                output = os.read(master, READ_BYTES)
                while output:
                    output = output[os.write(1, output) :]
            elif has_exited:
                return
            if writable:
                keys = keys[os.write(master, keys) :]
        if 0 in readable:
            typed = os.read(0, READ_BYTES)
            keys += typed
            sources = sources if typed else [master]
