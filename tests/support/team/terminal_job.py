"""Run `tessera` commands in an interactive shell on a pseudo-terminal, with job control."""

from __future__ import annotations

import os
import select
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import psutil

from tessera.team.agents.launching.programs import TESSERA
from tests.support.team.project import Project
from tests.support.waiting import until

_LOG_IN = """
import os, signal
for number in (signal.SIGINT, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU):
    signal.signal(number, signal.SIG_DFL)
os.login_tty(0)
os.execvp("bash", ["bash", "--norc", "--noediting", "+o", "history", "-i"])
"""
_PROMPT = "shell> "


class Shell:
    """The keyboard and screen of a shell."""

    def __init__(self, descriptor: int, process: psutil.Process) -> None:
        self.process = process
        self._descriptor = descriptor
        self._unread = b""

    def type(self, text: str) -> None:
        os.write(self._descriptor, text.encode())

    def start(self, arguments: str) -> None:
        """Enter a `tessera` command."""
        self.type(f"{shlex.join(TESSERA)} {arguments}\n")

    def read_until(self, text: str = _PROMPT) -> str:
        """Wait for `text`, by default the next prompt, and return the output before it."""

        def has_appeared() -> bool:
            while select.select([self._descriptor], [], [], 0)[0]:
                output = os.read(self._descriptor, 65_536)
                sys.stderr.write(output.decode(errors="replace"))  # for the report of a failed test
                self._unread += output
            return text.encode() in self._unread

        until(has_appeared)
        before, _, self._unread = self._unread.partition(text.encode())
        return before.decode().replace("\r", "")


@contextmanager
def shell_in(project: Project) -> Iterator[Shell]:
    """Start a shell in the checkout. At the end, kill it and its jobs."""
    screen, terminal = os.openpty()
    env = {**project.env, "PS1": _PROMPT}
    with subprocess.Popen(
        [sys.executable, "-S", "-c", _LOG_IN], stdin=terminal, cwd=project.path, env=env
    ) as bash:
        shell = Shell(screen, psutil.Process(bash.pid))
        try:
            shell.read_until()
            yield shell
        finally:
            for process in (*shell.process.children(), shell.process):
                with suppress(psutil.Error):
                    process.kill()
            os.close(terminal)
            os.close(screen)
