"""Ids for where agents run. Unlike host names, they differ between two homes or containers."""

from __future__ import annotations

import hashlib
import os
from contextlib import suppress
from functools import cache
from pathlib import Path

from tessera.core.system.machine_identity import host_name, system_id


def machine_id(state_directory: Path) -> str:
    """Return the id that the processes with this state directory on this system have in common."""
    return f"{_system()}.{_digest(os.fsencode(state_directory.resolve()))}"


def has_exited(machine: str, pid: int) -> bool:
    """Return True if `machine` is on this system, and has no process `pid`."""
    import psutil

    return machine.startswith(f"{_system()}.") and not psutil.pid_exists(pid)


@cache
def _system() -> str:
    identity = os.fsencode(host_name())
    with suppress(OSError):
        identity += system_id()
    return _digest(identity)


def _digest(value: bytes) -> str:
    return hashlib.sha256(value).hexdigest()[:12]
