"""Pause the whole team on Ctrl-Z, and continue it on `fg` or `bg`.

Workers, agents and checks have their own sessions, so the terminal's signal reaches only `tessera up`. Two
kinds of process keep running: Tessera's git commands, which may hold locks in the user's checkout, and the
watchdogs that end the others if `tessera up` is killed.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Final

import psutil

from tessera.core.runtime import Runtime
from tessera.core.system.process_errors import PROCESS_ERRORS
from tessera.core.system.supervised_process import SupervisedProcess
from tessera.repository.processes import strays
from tessera.storage.writers import exclusive_writers

PAUSE_TRIES_MAX: Final = 50
SETTLE_SECONDS: Final = 0.02  # for a signal to take effect, or for a transaction to end
PAUSED: Final = b"\nthe team is paused. To continue it: fg\n"


@contextmanager
def pausing(supervised: Sequence[SupervisedProcess], store_url: str, runtime: Runtime) -> Iterator[None]:
    """Context manager in which SIGTSTP also stops `supervised` and the commands in their worktrees."""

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
            found = strays.started_by(owners).difference(stopped)
            if not found:
                break
            for process in sorted(found, key=_depth):  # a shell must not see its child stop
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
