"""Start, watch, restart and stop the processes of a swarm."""

from __future__ import annotations

import os
import signal
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec

from tessera.core.child_process import ChildProcess
from tessera.core.errors import InvalidRequest
from tessera.core.file_lock import locked, try_lock
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.swarm.spec import WorkerSpec
from tessera.wake.processes import started

LOCK: Final = "up.lock"
FINISH: Final = signal.SIGUSR1  # stop claiming, and exit when the running tasks are done
BACKOFF_SECONDS_MAX: Final = 60.0  # between two starts of a process that keeps exiting
STABLE_SECONDS: Final = 60.0  # the backoff is reset after a process has run this long
STOP_SECONDS: Final = 30.0  # for a worker to release its tasks
_WORKER: Final = (sys.executable, "-P", "-m", "tessera.swarm.supervisor.worker_process")


class Part:
    """A child process of `tessera up`, restarted with exponential backoff whenever it exits.

    The child is killed if `tessera up` dies.
    """

    def __init__(
        self, name: str, argv: Sequence[str], env: Mapping[str, str], runtime: Runtime, stdin: bytes = b""
    ) -> None:
        self.name = name
        self._argv = argv
        self._env = env
        self._runtime = runtime
        self._stdin = stdin
        self._process: ChildProcess | None = None
        self._started_us = 0
        self._start_at_us = 0
        self._is_finishing = False
        self._backoff_seconds = 1.0

    @classmethod
    def worker(cls, spec: WorkerSpec, env: Mapping[str, str], runtime: Runtime) -> Part:
        """Return a supervised process that runs the worker described by `spec`.

        The worker reads `spec` from stdin. Its command-line argument (`work` or `land`) is only a label for
        `ps`.
        """
        role = "land" if spec.agents is None else "work"
        return cls(spec.name, (*_WORKER, role), env, runtime, msgspec.json.encode(spec))

    @property
    def is_running(self) -> bool:
        """True if the child process has been started and has not yet been seen to exit."""
        return self._process is not None

    def start_if_due(self) -> None:
        """Start the process if it is not running and its restart delay has passed.

        After `finish` has been called, the process is never started again.
        """
        now_us = self._runtime.elapsed_us()
        if self._process is None and now_us >= self._start_at_us and not self._is_finishing:
            with _readable(self._stdin) as stdin:
                self._process = ChildProcess(self._argv, env=self._env, stdin=stdin)
            self._started_us = now_us

    def has_exited(self, say: Callable[[str], object]) -> bool:
        """Return True if the process has exited since the last call. If so, also schedule its restart."""
        if self._process is None or not self._process.has_exited():
            return False
        code, self._process = self._process.reap(), None
        now_us = self._runtime.elapsed_us()
        if now_us - self._started_us > STABLE_SECONDS * SECOND_US:
            self._backoff_seconds = 1.0
        if not self._is_finishing:
            say(f"{self.name} exited with code {code}; restarting it in {self._backoff_seconds:.0f} s")
        self._start_at_us = now_us + int(self._backoff_seconds * SECOND_US)
        self._backoff_seconds = min(2 * self._backoff_seconds, BACKOFF_SECONDS_MAX)
        return True

    def finish(self) -> None:
        """Tell the worker to exit when its running tasks are done. It will not be restarted."""
        if self._process is not None:
            self._process.signal(FINISH, group=False)
        self._is_finishing = True

    def terminate(self) -> None:
        """Ask the process to exit. A worker releases its tasks first."""
        if self._process is not None:
            self._process.signal(signal.SIGTERM, group=False)

    def wait(self) -> None:
        """Wait for the process to exit, and kill it if that takes too long."""
        if self._process is not None:
            with self._process:
                self._process.wait(STOP_SECONDS)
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


def stop_all(parts: Sequence[Part]) -> None:
    """Stop processes concurrently."""
    for part in parts:
        part.terminate()
    for part in parts:
        part.wait()


class Signals:
    """Records the signals that arrive during a `with` block.

    A second SIGTERM or Ctrl-C kills this process immediately, along with all processes that it supervises.
    """

    def __init__(self) -> None:
        self.stop = threading.Event()
        self.finish = False
        self._interrupts = False

    def __enter__(self) -> Signals:
        numbers = [signal.SIGTERM, signal.SIGINT, FINISH]
        if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # under nohup it stays ignored
            numbers.append(signal.SIGHUP)
        self._previous = {number: signal.signal(number, self._handle) for number in numbers}
        return self

    def __exit__(self, *_: object) -> None:
        for number, handler in self._previous.items():
            signal.signal(number, handler)

    def any_arrived(self) -> bool:
        """Return True if a signal has asked the swarm to stop, or to finish its running tasks and exit."""
        return self.finish or self.stop.is_set()

    @contextmanager
    def interrupting(self) -> Iterator[None]:
        """Context manager that raises `KeyboardInterrupt` in the `with` block when a signal arrives.

        Use it around blocking calls that cannot poll `any_arrived`.
        """
        self._interrupts = True
        try:
            if self.any_arrived():
                raise KeyboardInterrupt
            yield
        finally:
            self._interrupts = False

    def _handle(self, number: int, _: object) -> None:
        if number == FINISH:
            self.finish = True
        else:
            self.stop.set()
            if number != signal.SIGHUP:  # closing a terminal may send two
                signal.signal(number, signal.SIG_DFL)
        if self._interrupts:
            self._interrupts = False
            raise KeyboardInterrupt


@contextmanager
def only_one(path: Path) -> Iterator[None]:
    """Context manager that locks the file `path`, so that only one swarm runs in a checkout.

    The file holds this process's id, for `tessera down`.

    Raise `InvalidRequest` if another process holds the lock.
    """
    running = InvalidRequest(
        "the agents of this repository are already running: stop them with `tessera down`"
    )
    with locked(path, busy=running) as fd:
        os.ftruncate(fd, 0)
        os.write(fd, str(os.getpid()).encode())
        try:
            yield
        finally:
            os.ftruncate(fd, 0)


def was_killed(path: Path) -> bool:
    """Return True if the last swarm exited without cleaning up, and none has started since."""
    with suppress(OSError, ValueError):
        return started(int(path.read_text())) is None
    return False


def end(path: Path, number: signal.Signals) -> bool:
    """Send a signal to the `tessera up` process that holds the lock file `path`, and wait for it to exit.

    Return False if no process holds the lock.
    """
    try:
        file = path.open("r")
    except FileNotFoundError:
        return False
    with file:
        if not try_lock(file.fileno()):
            with suppress(ProcessLookupError, ValueError):  # it is already exiting
                os.kill(int(file.read()), number)
            with locked(path):
                return True
    return False
