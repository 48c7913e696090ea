"""Processes that an agent has started and left behind, outside of its own process group."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from tessera.wake.processes import started

WORKTREE: Final = "TESSERA_WORKTREE"  # every process of an agent has it in its environment
OWNER: Final = "TESSERA_WORKTREE_OWNER"  # and this: who started the agent
END_SECONDS: Final = 3.0


def owner() -> str:
    """This process, in words that no later one has."""
    return f"{os.getpid()}:{started(os.getpid())}"


def marks(worktree: object) -> dict[str, str]:
    """What a process that works there has in its environment, and hands on to its children."""
    return {WORKTREE: str(worktree), OWNER: owner()}


def is_alive(told: str) -> bool:
    """Whether the process that `owner` has named is still there."""
    pid, _, born = told.partition(":")
    return pid.isdigit() and started(int(pid)) == born


def end_of_worktree(path: str) -> None:
    """End every process that belongs to a worktree, whoever started it."""
    _end(lambda environ: environ.get(WORKTREE) == path)


def end_of_dead_owners(folder: Path) -> int:
    """End what belongs to agents below a folder whose owner has ended, even by SIGKILL. How many processes
    there were.
    """
    return _end(
        lambda env: OWNER in env and Path(env[WORKTREE]).is_relative_to(folder) and not is_alive(env[OWNER])
    )


def _end(is_meant: Callable[[Mapping[str, str]], bool]) -> int:
    meant = []
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):  # it is another user's, or has ended meanwhile
            if process.pid == os.getpid() or process.uids().real != os.getuid():
                continue
            environ = process.environ()
            if WORKTREE in environ and is_meant(environ):
                process.terminate()
                meant.append(process)
    _, alive = psutil.wait_procs(meant, timeout=END_SECONDS)
    for process in alive:
        with suppress(psutil.Error):
            process.kill()
    psutil.wait_procs(alive, timeout=END_SECONDS)
    return len(meant)
