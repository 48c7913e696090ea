"""The processes of a swarm: started, watched, started again when they end, and ended together."""

from __future__ import annotations

import os
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.file_lock import locked, try_lock
from tessera.core.limits import SECOND_US
from tessera.core.process_group import Watchdog
from tessera.core.runtime import Runtime
from tessera.swarm.runners.programs import TESSERA
from tessera.wake.processes import started

LOCK: Final = "up.lock"
FINISH: Final = signal.SIGUSR1  # claim nothing more, and end when the tasks at hand are done
LOOK_SECONDS: Final = 0.5
PAUSE_SECONDS_MAX: Final = 60.0  # between two starts of a process that keeps ending
STEADY_SECONDS: Final = 60.0  # a process that has run so long begins with short pauses again
STOP_SECONDS: Final = 30.0  # for a process to give its tasks back


class Part:
    """One process of the swarm. It ends with this process, however that one ends."""

    def __init__(self, name: str, words: Sequence[str], env: Mapping[str, str], runtime: Runtime) -> None:
        """`words` are those of a command of `tessera`."""
        self.name = name
        self._words = words
        self._env = env
        self._runtime = runtime
        self._process: subprocess.Popen[bytes] | None = None
        self._leash: Watchdog | None = None
        self._started_us = 0
        self._start_at_us = 0
        self._is_finishing = False
        self._pause_seconds = 1.0

    @property
    def is_running(self) -> bool:
        """Whether it was started, and its end has not been noticed."""
        return self._process is not None

    def start_if_due(self) -> None:
        """Start the process, unless it runs, pauses or is to finish."""
        now_us = self._runtime.elapsed_us()
        if self._process is None and now_us >= self._start_at_us and not self._is_finishing:
            self._start(now_us)

    def has_ended(self, say: Callable[[str], object]) -> bool:
        """Whether the process has ended since the last look. Then its pause begins."""
        if self._process is None or (code := self._process.poll()) is None:
            return False
        self._forget()
        now_us = self._runtime.elapsed_us()
        if now_us - self._started_us > STEADY_SECONDS * SECOND_US:
            self._pause_seconds = 1.0
        if not self._is_finishing:
            say(
                f"{self.name} has ended with exit code {code}; it starts again in {self._pause_seconds:.0f} s"
            )
        self._start_at_us = now_us + int(self._pause_seconds * SECOND_US)
        self._pause_seconds = min(2 * self._pause_seconds, PAUSE_SECONDS_MAX)
        return True

    def let_finish(self) -> None:
        """Let a worker end when its tasks are done, and start it no more."""
        if self._process is not None:
            self._process.send_signal(FINISH)
        self._is_finishing = True

    def tell_end(self) -> None:
        """Ask the process to end. A worker gives its tasks back first."""
        if self._process is not None:
            self._process.terminate()

    def wait(self) -> None:
        """Wait for its end, and kill what does not come to one."""
        if self._process is not None:
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(STOP_SECONDS)
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
            self._forget()

    def _start(self, now_us: int) -> None:
        self._leash = Watchdog()
        self._process = subprocess.Popen(  # noqa: S603
            [*TESSERA, *self._words],
            env=self._env,
            stdin=subprocess.DEVNULL,
            start_new_session=True,
        )
        self._leash.hold(self._process.pid)
        self._started_us = now_us

    def _forget(self) -> None:
        if self._leash is not None:
            self._leash.stop_watching()
        self._process = self._leash = None


def end_all(parts: Sequence[Part]) -> None:
    """End them side by side."""
    for part in parts:
        part.tell_end()
    for part in parts:
        part.wait()


class Signals:
    """What this process was told while the block lasts. A second SIGTERM or Ctrl-C ends it, and all parts
    with it.
    """

    def __init__(self) -> None:
        self.stop = threading.Event()
        self.finish = False

    def __enter__(self) -> Signals:
        numbers = [signal.SIGTERM, signal.SIGINT, FINISH]
        if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # under nohup it stays ignored
            numbers.append(signal.SIGHUP)
        self._former = {number: signal.signal(number, self._heed) for number in numbers}
        return self

    def __exit__(self, *_: object) -> None:
        for number, handler in self._former.items():
            signal.signal(number, handler)

    def _heed(self, number: int, _: object) -> None:
        if number == FINISH:
            self.finish = True
        else:
            self.stop.set()
            if number != signal.SIGHUP:  # a terminal that is closed may send two
                signal.signal(number, signal.SIG_DFL)


@contextmanager
def only_one(path: Path) -> Iterator[None]:
    """Be the only swarm of a repository. The file tells `down` which process that is. Refuses a second one
    with `invalid_request`.
    """
    running = InvalidRequest("the agents of this repository are up already: `tessera down` ends them")
    with locked(path, busy=running) as fd:
        os.ftruncate(fd, 0)
        os.write(fd, str(os.getpid()).encode())
        try:
            yield
        finally:
            os.ftruncate(fd, 0)


def was_killed(path: Path) -> bool:
    """Whether the last swarm has ended without clearing up, and none has started since."""
    with suppress(OSError, ValueError):
        return started(int(path.read_text())) is None
    return False


def end(path: Path, number: signal.Signals) -> bool:
    """Send a signal to the swarm that holds the file and wait for its end. Whether there was one."""
    try:
        file = path.open("r")
    except FileNotFoundError:
        return False
    with file:
        if not try_lock(file.fileno()):
            with suppress(ProcessLookupError, ValueError):  # it is ending
                os.kill(int(file.read()), number)
            with locked(path):
                return True
    return False
