"""Find and terminate the processes that commands in a worktree have left running.

Killing a command's process group is not enough, because daemons detach from it. Processes are instead found
by environment variables that every command in a worktree inherits.

A process's "identity" is the string `PID:START`. The start time distinguishes it from a later process with
the same id.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import filterfalse
from pathlib import Path
from typing import Final

import psutil

from tessera.core.runtime import Runtime
from tessera.core.system.processes import PROCESS_ERRORS
from tessera.wake.processes import HAS_PROC, is_running, started

WORKTREE: Final = "TESSERA_WORKTREE"  # the worktree's path
OWNER: Final = "TESSERA_WORKTREE_OWNER"  # the Tessera process that started the command
SCOPE: Final = "TESSERA_WORKTREE_SCOPE"  # `SERVERS`, or an id of one run of a command; empty for an agent
SERVERS: Final = "servers"  # processes that run until the worktree is released
GRACE_SECONDS: Final = 3.0  # between SIGTERM and SIGKILL
POLL_SECONDS: Final = 0.02
_ENVIRONMENT_BYTES: Final = 65_536  # a larger environment skips the pre-check
_SIGNALS: Final = (signal.SIGTERM, signal.SIGKILL, signal.SIGKILL)  # repeated for processes that just forked
_UNCLAIMED: Final = "unclaimed orphan"  # a key in the environment that is assumed for an orphan on macOS
_claimed: Final[dict[str, dict[str, str]]] = {}  # the marks of the other orphans, by identity
_LAUNCHD: Final = 1  # becomes the parent of every orphan


def owner() -> str:
    """Return a unique id for this process: its PID and start time, as `PID:START`."""
    return identity_of(os.getpid())


def is_alive(identity: str) -> bool:
    """Return True if the process with this identity (`PID:START`) is still running."""
    pid, _, start_time = identity.partition(":")
    return pid.isdigit() and is_running(int(pid), start_time)


def marks(worktree: Path | str) -> dict[str, str]:
    """Return the environment variables that mark a process and its descendants as part of a worktree."""
    return {WORKTREE: str(worktree), OWNER: owner(), SCOPE: ""}


def in_scope(worktree: Path, scope: str) -> list[str]:
    """Return a worktree's processes whose `TESSERA_WORKTREE_SCOPE` variable equals `scope`.

    Each run of a command normally has its own scope. Background processes that should keep running share the
    scope "servers". Each process is returned as `PID:START` (id and start time).
    """
    return _marked(lambda env: env[WORKTREE] == str(worktree) and env.get(SCOPE) == scope, worktree)


def watch_orphans(worktree: Path, scope: str) -> Callable[[], None]:
    """Return a function that assigns to `scope` the orphans that have appeared in a worktree since this call.

    This concerns only macOS, and only processes whose environment it hides.
    """

    def unclaimed() -> set[str]:
        return set() if HAS_PROC else set(_marked(lambda env: _UNCLAIMED in env, worktree))

    def claim() -> None:
        for identity in filterfalse(is_alive, list(_claimed)):
            _claimed.pop(identity, None)
        for identity in unclaimed() - before:
            _claimed[identity] = marks(worktree) | {SCOPE: scope}

    before = unclaimed()
    return claim


def in_group(group: int) -> list[str]:
    """Return the running processes in a process group, as `PID:START` strings."""
    identities = []
    for pid in psutil.pids():
        with suppress(OSError):
            if os.getpgid(pid) == group:
                identities.append(identity_of(pid))
    return list(filter(is_alive, identities))


def started_by(owners: Collection[int]) -> set[psutil.Process]:
    """Return what the Tessera processes with these ids run in worktrees, with all of its descendants."""
    identities = set(map(identity_of, owners))
    processes: set[psutil.Process] = set()
    for identity in _marked(lambda env: env.get(OWNER) in identities):
        with suppress(*PROCESS_ERRORS):
            process = psutil.Process(int(identity.partition(":")[0]))
            if process not in processes:
                processes.update([process, *process.children(recursive=True)])
    return processes


def end_scope(worktree: Path, scope: str, runtime: Runtime, also: Collection[str] = ()) -> None:
    """Terminate a worktree's processes whose `TESSERA_WORKTREE_SCOPE` variable equals `scope`.

    The processes in `also` (`PID:START` strings) are terminated too.
    """
    _end(runtime, lambda: [*in_scope(worktree, scope), *filter(is_alive, also)])


def detached_from(leader: int) -> set[str]:
    """Return the descendants of the session leader `leader` that have left its Unix session.

    Each is returned as a `PID:START` string (process id and start time).
    """
    identities = set()
    with suppress(*PROCESS_ERRORS):
        for process in psutil.Process(leader).children(recursive=True):
            with suppress(OSError):
                if os.getsid(process.pid) != leader:
                    identities.add(identity_of(process.pid))
    return set(filter(is_alive, identities))


def end_detached_from(leader: int, spared: Collection[str], runtime: Runtime) -> None:
    """Terminate the descendants of the session leader `leader` that have left its Unix session.

    The processes in `spared` (`PID:START` strings) are left running.
    """
    _end(runtime, lambda: list(detached_from(leader).difference(spared)))


def end_of_worktree(worktree: Path | str, runtime: Runtime) -> None:
    """Terminate a worktree's processes, including those started by other Tessera workers.

    Background servers that the setup command started are left running.
    """
    _end(
        runtime,
        lambda: _marked(lambda env: env[WORKTREE] == str(worktree) and env.get(SCOPE) != SERVERS, worktree),
    )


def end_of_dead_owners(directory: Path, runtime: Runtime) -> int:
    """Terminate the processes that dead Tessera workers left running in worktrees below `directory`.

    This includes servers that a setup command started. Return the number of processes terminated.
    """

    def is_orphan(env: Mapping[str, str]) -> bool:
        return OWNER in env and Path(env[WORKTREE]).is_relative_to(directory) and not is_alive(env[OWNER])

    return _end(runtime, lambda: _marked(is_orphan))


def identity_of(pid: int) -> str:
    """Return a process's identity: its id and start time, as `PID:START`."""
    return f"{pid}:{started(pid)}"


def _marked(matches: Callable[[Mapping[str, str]], bool], worktree: Path | str = "") -> list[str]:
    """Return the processes started in any worktree whose environment variables satisfy `matches`.

    Each is returned as a `PID:START` string (process id and start time). An orphan whose environment is
    hidden counts as part of `worktree` if its working directory is there.
    """

    def of_orphan(pid: int, directory: Path) -> Mapping[str, str]:
        is_inside = worktree and directory.is_relative_to(os.path.realpath(worktree))
        assumed = {WORKTREE: str(worktree), SCOPE: "", _UNCLAIMED: ""} if is_inside else {}
        return _claimed.get(identity_of(pid), assumed)

    everyone = _linux_environments(worktree) if HAS_PROC else macos_environments(of_orphan).items()
    identities = (identity_of(pid) for pid, env in everyone if WORKTREE in env and matches(env))
    return list(filter(is_alive, identities))


def _linux_environments(worktree: Path | str) -> Iterator[tuple[int, Mapping[str, str]]]:
    """Yield the id and environment of this user's other processes, on Linux.

    Processes whose `TESSERA_WORKTREE` variable does not start with `worktree` are skipped for speed.
    """
    for pid in filter(partial(_may_be_marked, os.fsencode(f"{WORKTREE}={worktree}")), psutil.pids()):
        with suppress(*PROCESS_ERRORS):  # the process has exited, or is not readable
            process = psutil.Process(pid)
            if pid != os.getpid() and process.uids().real == os.getuid():
                yield pid, process.environ()


def _may_be_marked(mark: bytes, pid: int) -> bool:
    """Return True if a process might have `mark` in its environment.

    This is a quick pre-check, much faster than reading the environment with psutil.
    """
    try:
        descriptor = os.open(f"/proc/{pid}/environ", os.O_RDONLY)
        try:
            start = os.read(descriptor, _ENVIRONMENT_BYTES)
        finally:
            os.close(descriptor)
    except OSError:  # the process has exited, or is not readable
        return False
    return mark in start or len(start) == _ENVIRONMENT_BYTES


def _end(runtime: Runtime, find: Callable[[], list[str]]) -> int:
    """Terminate the processes that `find` returns, with SIGTERM and then SIGKILL. Return their count.

    The processes are not reaped, so that their parents can still collect the exit codes.
    """
    ended: set[str] = set()
    for number in _SIGNALS:
        running = {*find(), *filter(is_alive, ended)}
        if not running:
            break
        ended |= running
        for identity in running:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(int(identity.partition(":")[0]), number)
        for _ in range(round(GRACE_SECONDS / POLL_SECONDS)):
            if not any(map(is_alive, running)):
                break
            runtime.sleep(POLL_SECONDS)
    return len(ended)


def macos_environments(of_orphan: Callable[[int, Path], Mapping[str, str]]) -> dict[int, Mapping[str, str]]:
    """Return the environments of this user's other processes on macOS, by process id.

    macOS hides the environment of system programs such as `sleep`. Such a process is assumed to have its
    parent's. If it has neither a parent nor a terminal, `of_orphan` supplies one, given the process's id and
    working directory. The user's shells and editors are therefore never passed to `of_orphan`.
    """
    by_pid: dict[int, Mapping[str, str]] = {os.getpid(): {}}

    def environment(pid: int) -> Mapping[str, str]:
        if pid not in by_pid:
            by_pid[pid] = {}
            with suppress(*PROCESS_ERRORS):  # the process has exited
                process = psutil.Process(pid)
                if process.uids().real == os.getuid():
                    by_pid[pid] = _visible_environment(process) or inferred(process)
        return by_pid[pid]

    def inferred(process: psutil.Process) -> Mapping[str, str]:
        parent = process.ppid()
        if parent != _LAUNCHD:
            return environment(parent)
        return {} if process.terminal() else of_orphan(process.pid, Path(process.cwd()))

    return {pid: environment(pid) for pid in psutil.pids()}


def _visible_environment(process: psutil.Process) -> Mapping[str, str]:
    with suppress(*PROCESS_ERRORS):
        return process.environ()
    return {}
