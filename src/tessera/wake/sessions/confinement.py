"""Decide whether an agent's process is in a Linux sandbox that the wake service is not in.

A sandboxed agent must not be sent wake-up prompts. To deliver one, Tessera would run or use files that the
agent controls, which would let the agent escape its sandbox.

Linux does not report whether another process uses Landlock. It does report the `NoNewPrivs` flag, which such
a sandbox must set. But systemd units and containers set that flag too, so it matters where it came from.
"""

from __future__ import annotations

import functools
import os
import re
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from tessera.core.names import LANDLOCK_ENTRY
from tessera.core.system.processes import PROCESS_ERRORS

_INIT_PID: Final = 1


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
    found = re.search(rf"\n{field}:\t(\d+)\n", status)
    return int(found[1]) if found else 0
