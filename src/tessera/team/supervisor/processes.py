"""Start, pause and stop the processes of a team, and record the signals that ask for that."""

from __future__ import annotations

import _thread
import os
import signal
import sys
import threading
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec
import psutil

from tessera.core.runtime import Runtime
from tessera.core.system.child_process import FINISH, SupervisedProcess
from tessera.core.system.processes import PROCESS_ERRORS
from tessera.repository.processes import strays
from tessera.repository.worker_spec import WorkerSpec
from tessera.storage.writers import exclusive_writers

STOP_SECONDS: Final = 30.0  # for a worker to release its tasks
_WORKER: Final = (sys.executable, "-P", "-m", "tessera.team.supervisor.worker_process")
PAUSE_TRIES_MAX: Final = 50
SETTLE_SECONDS: Final = 0.02  # for a signal to take effect, or for a transaction to end
PAUSED: Final = b"\nthe team is paused. To continue it: fg\n"


def supervised_worker(
    spec: WorkerSpec, state: Path, env: Mapping[str, str], runtime: Runtime
) -> SupervisedProcess:
    """Return a supervised process that runs the worker described by `spec`, and logs in `state`.

    The worker reads `spec` from stdin. Its command-line argument (`work` or `land`) is only a label for
    `ps`.
    """
    spec = msgspec.structs.replace(spec, state=str(state))
    role = "land" if spec.agents is None else "work"
    return SupervisedProcess(spec.name, (*_WORKER, role), env, runtime, msgspec.json.encode(spec))


def stop_all(supervised: Sequence[SupervisedProcess]) -> None:
    """Stop processes concurrently."""
    for process in supervised:
        process.finish(signal.SIGTERM)
    for process in supervised:
        process.wait(STOP_SECONDS)


class Signals:
    """Records the signals that arrive during a `with` block.

    A second SIGTERM or Ctrl-C kills this process immediately, along with all processes that it supervises.
    """

    def __init__(self) -> None:
        self.stop = threading.Event()
        self.finish = False
        self._interrupts = self._has_arrived = False

    def __enter__(self) -> Signals:
        from tessera.worker.worker import hang_up

        numbers = [signal.SIGTERM, signal.SIGINT, FINISH, *hang_up()]
        self._previous = {number: signal.signal(number, self._handle) for number in numbers}
        return self

    def __exit__(self, *_: object) -> None:
        for number, handler in self._previous.items():
            signal.signal(number, handler)

    def any_arrived(self) -> bool:
        """Return True if a signal has asked the team to stop, or to finish its running tasks and exit."""
        return self._has_arrived or self.stop.is_set()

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
        self._has_arrived = True
        if number == FINISH:
            self.finish = True
        else:
            _thread.start_new_thread(self.stop.set, ())  # the interrupted code may hold the event's lock
            if number != signal.SIGHUP:  # closing a terminal may send two
                signal.signal(number, signal.SIG_DFL)
        if self._interrupts:
            self._interrupts = False
            raise KeyboardInterrupt


@contextmanager
def pausing(supervised: Sequence[SupervisedProcess], store_url: str, runtime: Runtime) -> Iterator[None]:
    """Context manager in which SIGTSTP also stops `supervised` and the commands in their worktrees.

    Workers, agents and checks have their own sessions, so Ctrl-Z reaches only `tessera up`. Two kinds of
    process keep running: Tessera's git commands, which may hold locks in the user's checkout, and the
    watchdogs that end the others if `tessera up` is killed.
    """

    def pause(*_: object) -> None:
        signal.signal(signal.SIGTSTP, signal.SIG_IGN)
        pids = [process.pid for process in supervised if process.pid is not None]
        with ExitStack() as stopped:
            stopped.callback(signal.signal, signal.SIGTSTP, pause)
            stopped.enter_context(_workers_stopped(pids, store_url, runtime))
            stopped.enter_context(_commands_stopped([os.getpid(), *pids]))
            _stop_this_process()

    previous = signal.getsignal(signal.SIGTSTP)
    if previous != signal.SIG_IGN:
        signal.signal(signal.SIGTSTP, pause)
    try:
        yield
    finally:
        signal.signal(signal.SIGTSTP, previous)


@contextmanager
def _workers_stopped(pids: Collection[int], store_url: str, runtime: Runtime) -> Iterator[None]:
    """Stop processes at a moment when none has a SQLite store's write lock, which other commands need."""
    try:
        _send(pids, signal.SIGSTOP)
        for _ in range(PAUSE_TRIES_MAX):
            runtime.sleep(SETTLE_SECONDS)
            writers = exclusive_writers(store_url).intersection(pids)
            if not writers:
                break
            _send(writers, signal.SIGCONT)
            runtime.sleep(SETTLE_SECONDS)
            _send(writers, signal.SIGSTOP)
        yield
    finally:
        _send(pids, signal.SIGCONT)


@contextmanager
def _commands_stopped(owners: Collection[int]) -> Iterator[None]:
    """Stop what the processes `owners` have started in worktrees, including what it forks meanwhile."""
    stopped: list[psutil.Process] = []
    try:
        for _ in range(PAUSE_TRIES_MAX):
            running = strays.started_by(owners).difference(stopped)
            if not running:
                break
            for process in sorted(running, key=_depth):  # a shell must not see its child stop
                stopped.append(process)
                with suppress(*PROCESS_ERRORS):
                    process.suspend()
        yield
    finally:
        for process in reversed(stopped):
            with suppress(*PROCESS_ERRORS):
                process.resume()


def _depth(process: psutil.Process) -> int:
    with suppress(*PROCESS_ERRORS):
        return len(process.parents())
    return 0


def _stop_this_process() -> None:
    """Return once this process is continued. In a terminal that has no shell for `fg`, that is immediate."""
    with suppress(OSError):
        os.write(2, PAUSED)  # the interrupted code may be using `sys.stderr`
    signal.signal(signal.SIGTSTP, signal.SIG_DFL)
    signal.raise_signal(signal.SIGTSTP if os.isatty(0) or os.isatty(2) else signal.SIGSTOP)


def _send(pids: Collection[int], number: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
