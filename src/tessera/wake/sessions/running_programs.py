"""Find the user's agent processes, and inspect their ports, open files, arguments and environment.

Sandboxed agents are left out. To deliver a wake-up prompt, Tessera would run or use files that the agent
controls, which would let the agent escape its sandbox.

Linux does not report whether another process uses Landlock. It does report the `NoNewPrivs` flag, which such
a sandbox must set. But systemd units and containers set that flag too, so it matters where it came from.
"""

from __future__ import annotations

import functools
import os
import re
import subprocess
import sys
from collections.abc import Iterable
from contextlib import suppress
from contextvars import ContextVar
from pathlib import Path
from typing import Final

import psutil

from tessera.core.names import LANDLOCK_ENTRY
from tessera.core.system.processes import PROCESS_ERRORS, open_paths
from tessera.wake.limits import HOOK_SECONDS_MAX
from tessera.wake.processes import program_name

# A cached result of `listing()`, which is slow. If a caller sets it, `processes` uses it in that context.
shared_listing: ContextVar[list[tuple[psutil.Process, set[str]]]] = ContextVar("shared_listing")
_INIT_PID: Final = 1


def processes(program: str) -> list[psutil.Process]:
    """Return the current user's processes that run `program`, except those in a sandbox."""
    remember_ancestors()
    return [
        process
        for process, names in shared_listing.get(None) or listing()
        if program in names and _is_eligible(process, program)
    ]


def listing() -> list[tuple[psutil.Process, set[str]]]:
    """Return every process, with the programs that it may stand for. This is costly."""
    return [(process, _names(process)) for process in psutil.process_iter()]


def with_pid(program: str, pid: int) -> psutil.Process | None:
    """Return the process `pid` if it is the current user's, runs `program`, and is not in a sandbox."""
    with suppress(*PROCESS_ERRORS):
        process = psutil.Process(pid)
        return process if _is_eligible(process, program) else None
    return None


def _is_eligible(process: psutil.Process, program: str) -> bool:
    with suppress(*PROCESS_ERRORS):
        is_candidate = process.uids().real == os.getuid() and runs(process, program)
        return is_candidate and not is_confined(process)
    return False


def runs(process: psutil.Process, program: str) -> bool:
    """Return True if a process's name or first argument stands for `program`.

    macOS names a process after the file behind a link, which may be just a version number. The first argument
    still has the link's name.
    """
    return program in _names(process)


def _names(process: psutil.Process) -> set[str]:
    return set(map(program_name, [name_of(process), *words(process)[:1]]))


def listener(port: int, among: Iterable[psutil.Process]) -> psutil.Process | None:
    """Return the process in `among` that listens on a port, or None."""
    return next((process for process in among if port in ports(process)), None)


def ports(process: psutil.Process) -> tuple[int, ...]:
    """Return the TCP ports that a process listens on, or an empty tuple if it cannot be read."""
    with suppress(*PROCESS_ERRORS, LookupError):
        return _ports(process)
    return ()


@functools.lru_cache(maxsize=256)
def _ports(process: psutil.Process) -> tuple[int, ...]:
    """Return the TCP ports that a process listens on. Raises `LookupError` if there are none.

    The lookup is slow, so results are cached. Raising keeps an empty result out of the cache, because an
    agent may still be starting up. A reused PID does not match an old entry, because psutil also compares
    process start times.
    """
    listening = tuple(
        connection.laddr.port
        for connection in process.net_connections("tcp")
        if connection.status == psutil.CONN_LISTEN
    )
    if not listening:
        raise LookupError(process.pid)
    return listening


def holders(folder: str, among: Iterable[psutil.Process]) -> dict[str, psutil.Process]:
    """Map the name of each open file in `folder` to the process that has it open.

    Only the processes in `among` are checked.
    """
    by_name = {}
    for process in among:
        with suppress(*PROCESS_ERRORS):
            for path in open_paths(process):
                parent, _, name = path.rpartition("/")
                if parent == folder:
                    by_name[name] = process
    return by_name


def name_of(process: psutil.Process) -> str:
    """Return a process's name, or an empty string if it cannot be read."""
    with suppress(*PROCESS_ERRORS):
        return process.name()
    return ""


def words(process: psutil.Process) -> list[str]:
    """Return a process's command-line arguments, or an empty list if it cannot be read."""
    with suppress(*PROCESS_ERRORS):
        return process.cmdline()
    return []


def folder(process: psutil.Process) -> str:
    """Return a process's working directory, or an empty string if it cannot be read."""
    with suppress(*PROCESS_ERRORS):
        return process.cwd()
    return ""


def executable(process: psutil.Process) -> str:
    """Return the path of a process's executable, or an empty string if it cannot be read."""
    with suppress(*PROCESS_ERRORS):
        return process.exe()
    return ""


@functools.cache
def version(process: psutil.Process, program: str) -> str:
    """Ask the executable of a process for its version. Return "" if it may be an interpreter, or fails."""
    path = executable(process)
    if program not in path:
        return ""
    with suppress(OSError, subprocess.SubprocessError):
        output = subprocess.check_output(  # noqa: S603 - the agent's own executable
            [path, "--version"], stdin=subprocess.DEVNULL, timeout=HOOK_SECONDS_MAX
        )
        if match := re.search(rb"\d+(\.\d+)+", output):
            return match[0].decode()
    return ""


def environment(process: psutil.Process) -> dict[str, str]:
    """Return a process's initial environment, or an empty dict if it is unavailable."""
    with suppress(*PROCESS_ERRORS):
        return process.environ()
    return {}


def ancestry(pid: int) -> tuple[int, ...]:
    """Return the PIDs of a process and its ancestors, nearest first."""
    with suppress(*PROCESS_ERRORS):
        return (pid, *(parent.pid for parent in psutil.Process(pid).parents()))
    return (pid,)


def is_confined(process: psutil.Process) -> bool:
    """Return True if a process is in a sandbox that this process is not in, or if that cannot be checked."""
    if sys.platform != "linux":
        return False
    try:
        if _pid_namespace(process.pid) != _pid_namespace(os.getpid()):
            return True
        if not _is_restricted(process.pid):
            return False
        return not _shares_restriction(process) or _has_further_sandbox(process)
    except PROCESS_ERRORS:
        return True


def remember_ancestors() -> None:
    """Note the ancestors from which this process inherited `NoNewPrivs`, because they may exit later."""
    if sys.platform == "linux":
        _restricted_lineage()


def _shares_restriction(process: psutil.Process) -> bool:
    """Return True if a process has `NoNewPrivs` from the same container or ancestor as this process."""
    if not _is_restricted(os.getpid()):
        return False
    with suppress(OSError):  # /proc may hide the processes of other users
        if _is_restricted(_INIT_PID):  # `docker exec` starts processes that do not descend from it
            return True
    return not _restricted_lineage().isdisjoint([process, *process.parents()])


def _has_further_sandbox(process: psutil.Process) -> bool:
    """Return True if a process has more seccomp filters than this one, or runs in Tessera's own sandbox."""
    if _status(process.pid, "Seccomp_filters") > _status(os.getpid(), "Seccomp_filters"):
        return True
    ancestors = set(process.parents()) - _restricted_lineage()
    return any(map(_supervises_sandbox, ancestors))


def _supervises_sandbox(process: psutil.Process) -> bool:
    """Return True for the supervisor of a Landlock sandbox. Its descendants cannot leave it."""
    return _is_restricted(process.pid) and any(LANDLOCK_ENTRY in word for word in process.cmdline())


@functools.cache
def _restricted_lineage() -> frozenset[psutil.Process]:
    """Return those of this process and its ancestors that had `NoNewPrivs` at the first call."""
    lineage = set()
    process: psutil.Process | None = psutil.Process()
    with suppress(*PROCESS_ERRORS):
        while process is not None and _is_restricted(process.pid):
            lineage.add(process)
            process = process.parent()
    return frozenset(lineage)


def _pid_namespace(pid: int) -> Path:
    return Path(f"/proc/{pid}/ns/pid").readlink()


def _is_restricted(pid: int) -> bool:
    return _status(pid, "NoNewPrivs") == 1


def _status(pid: int, field: str) -> int:
    """Return a number from a process's status, or 0 if the kernel is too old to report it."""
    status = Path(f"/proc/{pid}/status").read_bytes().decode(errors="replace")
    match = re.search(rf"\n{field}:\t(\d+)\n", status)
    return int(match[1]) if match else 0
