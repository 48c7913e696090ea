"""Inspection of running agent processes: their ports, open files, arguments and environment."""

from __future__ import annotations

import functools
import os
import re
import subprocess
from collections.abc import Iterable
from contextlib import suppress
from contextvars import ContextVar

import psutil

from tessera.core.system.processes import PROCESS_ERRORS, open_paths
from tessera.wake.limits import HOOK_SECONDS_MAX
from tessera.wake.sessions import confinement
from tessera.wake.system.program_names import program_name

# Set it to a `listing`, so that the calls of `processes` in the current context do not each make their own.
shared_listing: ContextVar[list[tuple[psutil.Process, set[str]]]] = ContextVar("shared_listing")


def processes(program: str) -> list[psutil.Process]:
    """Return the current user's processes that run `program`, except those in a sandbox."""
    confinement.remember_ancestors()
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
        return is_candidate and not confinement.is_confined(process)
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
    found = tuple(
        connection.laddr.port
        for connection in process.net_connections("tcp")
        if connection.status == psutil.CONN_LISTEN
    )
    if not found:
        raise LookupError(process.pid)
    return found


def holders(folder: str, among: Iterable[psutil.Process]) -> dict[str, psutil.Process]:
    """Map the name of each open file in `folder` to the process that has it open.

    Only the processes in `among` are checked.
    """
    found = {}
    for process in among:
        with suppress(*PROCESS_ERRORS):
            for path in open_paths(process):
                parent, _, name = path.rpartition("/")
                if parent == folder:
                    found[name] = process
    return found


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
        if found := re.search(rb"\d+(\.\d+)+", output):
            return found[0].decode()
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
