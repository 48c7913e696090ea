"""A real pseudo-terminal in which `wake run` runs."""

from __future__ import annotations

import fcntl
import os
import pty
import struct
import sys
import termios
from typing import Any

from tests.wake.conftest import HERE, Daemon, Log, until


class Terminal:
    """A pseudo-terminal in which `tessera wake run` runs `composer.py` or another command."""

    def __init__(
        self, daemon: Daemon, *options: str, wake: tuple[str, ...] = (), command: tuple[str, ...] = ()
    ) -> None:
        self.log = Log(daemon.directory / "pty.log")
        self.shown = b""
        self.master, slave = pty.openpty()
        command = command or (
            sys.executable,
            str(HERE / "composer.py"),
            "--log",
            str(self.log.path),
            *options,
        )
        fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", 40, 120, 0, 0))
        words = ("run", "--repo", "api", "--ack-mode", "injected", *wake, "--", *command)
        self.process = daemon.fork(
            *words,
            stdin=slave,
            stdout=slave,
            stderr=slave,
            start_new_session=True,
        )
        os.close(slave)
        os.set_blocking(self.master, False)
        self.until(lambda: self.shown, "the program to start")

    def read(self) -> None:
        """Read all pending terminal output."""
        try:
            while data := os.read(self.master, 65_536):
                self.shown += data
        except OSError:
            pass

    def type(self, keys: bytes) -> None:
        os.write(self.master, keys)

    def until(self, condition: Any, what: str) -> Any:
        return until(lambda: self.read() or condition(), what)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self.master)
