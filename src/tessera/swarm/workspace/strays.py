"""Find and terminate the processes that commands in a worktree have left running.

A daemon leaves its process group but keeps its environment, so processes are identified by environment
variables that every command in a worktree inherits.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from tessera.core.runtime import real_runtime
from tessera.wake.processes import started

WORKTREE: Final = "TESSERA_WORKTREE"  # the worktree's path
OWNER: Final = "TESSERA_WORKTREE_OWNER"  # the Tessera process that started the command
SCOPE: Final = "TESSERA_WORKTREE_SCOPE"  # `SERVERS`, or an id of one run of a command; empty for an agent
SERVERS: Final = "servers"  # processes that run until the worktree is released
GRACE_SECONDS: Final = 3.0  # between SIGTERM and SIGKILL
POLL_SECONDS: Final = 0.02
_SIGNALS: Final = (signal.SIGTERM, signal.SIGKILL, signal.SIGKILL)  # repeated for processes that just forked


def owner() -> str:
    """Return this process's identity: its id and start time, which no later process shares."""
    return identity_of(os.getpid())


def is_alive(identity: str) -> bool:
    """Return True if the process with this identity is still running."""
    pid, _, start_time = identity.partition(":")
    return pid.isdigit() and started(int(pid)) == start_time


def marks(worktree: Path | str) -> dict[str, str]:
    """Return the environment variables that mark a process and its descendants as part of a worktree."""
    return {WORKTREE: str(worktree), OWNER: owner(), SCOPE: ""}


def in_scope(worktree: Path, scope: str) -> list[str]:
    """Return the identities of a worktree's running processes that have this `SCOPE`."""
    return _marked(lambda env: env[WORKTREE] == str(worktree) and env.get(SCOPE) == scope)


def in_group(group: int) -> list[str]:
    """Return the identities of the running processes in a process group."""
    found = []
    for pid in psutil.pids():
        with suppress(OSError):
            if os.getpgid(pid) == group:
                found.append(identity_of(pid))
    return list(filter(is_alive, found))


def end_scope(worktree: Path, scope: str, also: Collection[str] = ()) -> None:
    """Terminate a worktree's processes that have this `SCOPE`, and those with the identities in `also`."""
    _end(lambda: [*in_scope(worktree, scope), *filter(is_alive, also)])


def detached_from(leader: int) -> set[str]:
    """Return the identities of a session leader's descendants that have started sessions of their own."""
    found = set()
    with suppress(psutil.Error):
        for process in psutil.Process(leader).children(recursive=True):
            with suppress(OSError):
                if os.getsid(process.pid) != leader:
                    found.add(identity_of(process.pid))
    return set(filter(is_alive, found))


def end_detached_from(leader: int, spared: Collection[str]) -> None:
    """Terminate the processes that `detached_from` returns, except those with the identities in `spared`."""
    _end(lambda: list(detached_from(leader).difference(spared)))


def end_of_worktree(worktree: Path | str) -> None:
    """Terminate all processes of a worktree except its servers, regardless of their owner."""
    _end(lambda: _marked(lambda env: env[WORKTREE] == str(worktree) and env.get(SCOPE) != SERVERS))


def end_of_dead_owners(directory: Path) -> int:
    """Terminate the processes, including servers, whose owner has exited. Return how many there were.

    Only worktrees below `directory` are considered.
    """

    def is_orphan(env: Mapping[str, str]) -> bool:
        return OWNER in env and Path(env[WORKTREE]).is_relative_to(directory) and not is_alive(env[OWNER])

    return _end(lambda: _marked(is_orphan))


def identity_of(pid: int) -> str:
    """Return a process's id and start time."""
    return f"{pid}:{started(pid)}"


def _marked(matches: Callable[[Mapping[str, str]], bool]) -> list[str]:
    """Return the identities of the running processes of any worktree whose environment matches."""
    found = (identity_of(pid) for pid, env in _environments() if WORKTREE in env and matches(env))
    return list(filter(is_alive, found))


def _environments() -> Iterator[tuple[int, Mapping[str, str]]]:
    """Yield the id and the environment of each of the user's other processes that may have `WORKTREE`."""
    for pid in filter(_may_be_marked, psutil.pids()):
        with suppress(psutil.Error, OSError):  # the process has exited, or is not readable
            process = psutil.Process(pid)
            if pid != os.getpid() and process.uids().real == os.getuid():
                yield pid, process.environ()


def _may_be_marked(pid: int) -> bool:
    """Return False if a process certainly lacks `WORKTREE`. This is much faster than psutil."""
    if not psutil.LINUX:
        return True
    try:
        with open(f"/proc/{pid}/environ", "rb", buffering=0) as file:
            return WORKTREE.encode() in file.read()
    except OSError:  # the process has exited, or is not readable
        return False


def _end(find: Callable[[], list[str]]) -> int:
    """Terminate the processes that `find` returns, and return their number. Never reap one."""
    ended: set[str] = set()
    for number in _SIGNALS:
        if not (running := {*find(), *filter(is_alive, ended)}):
            break
        ended |= running
        for identity in running:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(int(identity.partition(":")[0]), number)
        for _ in range(round(GRACE_SECONDS / POLL_SECONDS)):
            if not any(map(is_alive, running)):
                break
            real_runtime().sleep(POLL_SECONDS)
    return len(ended)
