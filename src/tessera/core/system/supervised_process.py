"""A child process that is restarted whenever it exits."""

from __future__ import annotations

import os
import signal
import sys
import tempfile
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.system.child_process import ChildProcess

FINISH: Final = signal.SIGUSR1  # stop claiming, and exit when the running tasks are done
BACKOFF_SECONDS_MAX: Final = 60.0  # between two starts of a process that keeps exiting
# Becomes the program once a byte arrives, or exits if the parent has died before its watchdog knew the child.
# A shell would be quicker, but drops environment variables whose names are not identifiers.
_GATE: Final = """
import os, sys
if os.read(gate := int(sys.argv[1]), 1):
    os.close(gate)
    os.execvp(sys.argv[2], sys.argv[2:])
"""


class SupervisedProcess:
    """A child process that is restarted with exponential backoff whenever it exits.

    The backoff is reset once the child has run for `backoff_seconds_max`. The child is killed if this process
    dies.

    Attributes:
        code: The child's last exit code, or None.
    """

    def __init__(
        self,
        name: str,
        argv: Sequence[str],
        env: Mapping[str, str],
        runtime: Runtime,
        stdin: bytes = b"",
        *,
        backoff_seconds_max: float = BACKOFF_SECONDS_MAX,
    ) -> None:
        self.name = name
        self.code: int | None = None
        self._backoff_seconds_max = backoff_seconds_max
        self._argv = argv
        self._env = env
        self._runtime = runtime
        self._stdin = stdin
        self._process: ChildProcess | None = None
        self._started_us = 0
        self._start_at_us = 0
        self._is_finishing = False
        self._backoff_seconds = 1.0

    @property
    def is_running(self) -> bool:
        """True if the child process has been started and has not yet been seen to exit."""
        return self._process is not None

    @property
    def pid(self) -> int | None:
        """The child's process id, or None while it is not running."""
        return None if self._process is None else self._process.pid

    @property
    def has_ended(self) -> bool:
        """True if the child process has exited and will not be restarted."""
        return self._is_finishing and self._process is None

    def start_if_due(self) -> None:
        """Start the process if it is not running and its restart delay has passed.

        After `finish` has been called, the process is never started again.
        """
        now_us = self._runtime.elapsed_us()
        if self._process is None and now_us >= self._start_at_us and not self._is_finishing:
            reading, writing = os.pipe()
            argv = (sys.executable, "-P", "-S", "-c", _GATE, str(reading), *self._argv)
            with open(reading, "rb"), open(writing, "wb") as gate, _readable(self._stdin) as stdin:
                self._process = ChildProcess(argv, env=self._env, stdin=stdin, pass_fds=[reading])
                gate.write(b"\n")
            self._started_us = now_us

    def has_exited(self, say: Callable[[str], object], final_codes: Container[int] = ()) -> bool:
        """Return True if the process has exited since the last call.

        If so, also schedule its restart, unless its exit code is one of `final_codes`.
        """
        if self._process is None or not self._process.has_exited():
            return False
        self.code = self._process.reap()
        self._process = None
        self._is_finishing |= self.code in final_codes
        now_us = self._runtime.elapsed_us()
        if now_us - self._started_us > self._backoff_seconds_max * SECOND_US:
            self._backoff_seconds = 1.0
        if not self._is_finishing:
            say(f"{self.name} exited with code {self.code}; restarting it in {self._backoff_seconds:.0f} s")
        self._start_at_us = now_us + int(self._backoff_seconds * SECOND_US)
        self._backoff_seconds = min(2 * self._backoff_seconds, self._backoff_seconds_max)
        return True

    def finish(self, number: int = FINISH) -> None:
        """Send the process a signal that asks it to exit. It will not be restarted."""
        if self._process is not None:
            self._process.signal(number, group=False)
        self._is_finishing = True

    def wait(self, seconds: float) -> None:
        """Wait for the process to exit, and kill it after `seconds`."""
        if self._process is not None:
            with self._process:
                self._process.wait(seconds)
            self._process = None


@contextmanager
def _readable(content: bytes) -> Iterator[int]:
    """Context manager that yields the descriptor of a temporary file that contains `content`.

    It serves as a child's stdin. A pipe is not used, because writing to it could block.
    """
    with tempfile.TemporaryFile() as file:
        file.write(content)
        file.seek(0)
        yield file.fileno()
