"""Identify this machine and its user.

A machine has a stable name for people, and an id for programs. A Mac's host name follows the network, so the
name is stored at first use. Each machine has its own file, because several may share a home. The id says
where agents run: unlike the name, it differs between two homes or containers.
"""

from __future__ import annotations

import hashlib
import os
import platform
import sys
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final

_HOST_NAMESPACE: Final = "pid:[4026531836]"  # a constant of Linux
_START_FIELD: Final = 19  # of /proc/PID/stat, counted from the end of the program's name


def user_name() -> str:
    """Return the current user's login name, or "user UID" if the system has none."""
    import pwd  # imported lazily: Windows lacks it

    try:
        return pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        return f"user {os.getuid()}"


def host_name(environ: Mapping[str, str] = os.environ, *, per_boot: bool = False) -> str:
    """Return the host name that this machine had at first use, or the current one if it cannot be stored.

    Cloned Linux machines can share their id. With `per_boot`, they never share a stored name.
    """
    with suppress(OSError, UnicodeError, RuntimeError):
        if machine := system_id():
            if per_boot and sys.platform == "linux":
                machine += _boot_id()
            state = Path(environ.get("XDG_STATE_HOME", ""))
            if not state.is_absolute():
                state = Path(environ.get("HOME") or Path.home(), ".local", "state")
            return _stored(state / "tessera" / "hosts" / hashlib.sha256(machine).hexdigest()[:16])
    return platform.node()


def machine_id(state_directory: Path) -> str:
    """Return the id that the processes with this state directory on this system have in common."""
    return f"{_system()}.{_digest(os.fsencode(state_directory.resolve()))}"


def has_exited(machine: str, pid: int) -> bool:
    """Return True if `machine` is on this system, and has no process `pid`."""
    import psutil

    return machine.startswith(f"{_system()}.") and not psutil.pid_exists(pid)


@cache
def system_id() -> bytes:
    """Return bytes that identify this machine, which are empty if it has no known id."""
    return (sys.platform == "darwin" and _hardware_uuid()) or _linux_id()


def _stored(path: Path) -> str:
    """Return the host name in the file `path`, writing the current one there if it has none."""
    from tessera.core.system.disk_writes import write_atomically  # imported lazily: it needs POSIX

    with suppress(FileNotFoundError):
        if name := path.read_text(encoding="utf-8").strip():
            return name
    name = platform.node()
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(path, f"{name}\n".encode())
    return name


def _linux_id() -> bytes:
    namespace = os.readlink("/proc/self/ns/pid")
    if namespace == _HOST_NAMESPACE:
        return Path("/etc/machine-id").read_bytes().strip()
    # The containers of one image share its machine id, so each run of a container counts as a machine.
    started = Path("/proc/1/stat").read_bytes().rpartition(b")")[2].split()[_START_FIELD]
    return _boot_id() + namespace.encode() + started


def _boot_id() -> bytes:
    return Path("/proc/sys/kernel/random/boot_id").read_bytes()


def _hardware_uuid() -> bytes:
    import ctypes

    uuid = ctypes.create_string_buffer(16)
    one_second = (ctypes.c_long * 2)(1, 0)
    read = getattr(ctypes.CDLL(None), "gethostuuid", None)
    return uuid.raw if read is not None and read(uuid, one_second) == 0 else b""


@cache
def _system() -> str:
    identity = os.fsencode(host_name())
    with suppress(OSError):
        identity += system_id()
    return _digest(identity)


def _digest(value: bytes) -> str:
    return hashlib.sha256(value).hexdigest()[:12]
