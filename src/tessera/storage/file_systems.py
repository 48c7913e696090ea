"""Recognise file systems that may not share SQLite's locks and memory between processes.

Processes coordinate their writes through file locks and the memory-mapped `-shm` file. If the files are also
reachable from another kernel, or behind a FUSE mount, each side has its own locks and memory. They then
overwrite each other's commits without any error.

Why: docs/decisions/sqlite.md#shared-file-systems-get-a-warning
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterator
from functools import cache
from typing import Final

from msgspec import Struct

from tessera.core.loggers import logger

log = logger("tessera.storage.file_system")
FILE_SYSTEM_REMEDY: Final = (
    "move it to a local disk (in a container, a named volume; in WSL, your Linux home directory), and share "
    "a task store with `tessera serve` or PostgreSQL"
)
MOUNT_TABLE: Final = "/proc/self/mountinfo"
_NETWORK: Final = (
    *("afpfs", "afs", "auristorfs", "beegfs", "ceph", "cifs", "coda", "gfs2", "glusterfs", "gpfs", "lustre"),
    *("ocfs2", "panfs", "pvfs2", "smb3", "smbfs", "sshfs", "webdav", "wekafs"),
)
_VIRTUAL_MACHINE: Final = ("9p", "drvfs", "fakeowner", "hostfs", "osxfs", "prl_fs", "vboxsf", "vmhgfs")
_FAMILIES: Final = ("fuse", "virtiofs")  # parts of names such as fuse.sshfs, macfuse and AppleVirtIOFS
_MACOS_DATA: Final = "/system/volumes/data"  # macOS also shows this directory's contents in /


class Mount(Struct, frozen=True):
    """An entry of the mount table."""

    directory: str
    kind: str
    device: int | None = None


def file_system_risk(path: str) -> str | None:
    """Explain why the file system of the store at `path` is unsafe, or return None."""
    try:
        kind = _kind_of(os.path.realpath(path))
    except OSError:
        return None
    name = kind.lower()
    if name in _NETWORK or name.startswith("nfs"):
        sort = "a network file system"
    elif name in _VIRTUAL_MACHINE or any(family in name for family in _FAMILIES):
        sort = "a shared or FUSE file system"
    else:
        return None
    return (
        f"the store {path} is on {sort} ({kind}), which may not share SQLite's locks and memory between "
        "processes, so acknowledged writes can be lost"
    )


@cache
def warn_if_unsafe(path: str) -> None:
    """Log a warning if the store at `path` is on an unsafe file system."""
    if risk := file_system_risk(path):
        log.warning("%s: %s", risk, FILE_SYSTEM_REMEDY)


def _kind_of(path: str) -> str:
    """Return the type of the file system that holds `path`, which must have no symbolic links."""
    device = os.stat(path if os.path.exists(path) else os.path.dirname(path)).st_dev
    if sys.platform == "linux":
        mounts = _linux_mounts()
    elif device == os.stat("/").st_dev:
        return ""  # the startup disk, which is not worth the time to import psutil
    else:
        mounts = _macos_mounts()
        path = _macos_name(path)
    above = [mount for mount in mounts if f"{path}/".startswith(f"{mount.directory.rstrip('/')}/")]
    # A mount can hide a deeper one, so the device decides first. On btrfs and overlays, none may match.
    above.sort(key=lambda mount: (mount.device == device, len(mount.directory)))
    return above[-1].kind if above else ""


def _linux_mounts() -> Iterator[Mount]:
    with open(MOUNT_TABLE, "rb") as table:
        for line in table:
            fields = os.fsdecode(line).split(" ")
            directory = re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), fields[4])
            major, minor = fields[2].split(":")
            yield Mount(directory, fields[fields.index("-") + 1], os.makedev(int(major), int(minor)))


def _macos_mounts() -> Iterator[Mount]:
    import psutil

    for partition in psutil.disk_partitions(all=True):
        yield Mount(_macos_name(partition.mountpoint), partition.fstype)


def _macos_name(path: str) -> str:
    return path.lower().removeprefix(_MACOS_DATA)
