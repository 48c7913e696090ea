"""Detects a disk that is unsafe for a SQLite store, or that no longer accepts writes.

SQLite memory-maps the -shm file. If the disk becomes read-only, writing to that mapping kills the process
with SIGBUS. The engine therefore checks the disk first and reports the cause as an error. On opening a store,
it also warns about network and shared file systems.
"""

from __future__ import annotations

import errno
import os
import re
import resource
import sys
from collections.abc import Iterator
from functools import cache
from typing import Final

import apsw
from msgspec import Struct

from tessera.core.limits import SECOND_US
from tessera.core.loggers import logger
from tessera.core.runtime import Runtime

DISK_CHECK_SECONDS: Final = 0.001  # minimum interval between checks that the disk accepts writes
READ_ONLY: Final = "the store's disk has become read-only: check the system log; reads still work"
NO_PERMISSION: Final = "the store's files are not writable: check their permissions and attributes (lsattr)"
MOVED: Final = "the store's file has been moved or deleted: restart this program where the store is now"
FAILING: Final = "the store's disk reports I/O errors: check the system log"
SANDBOXED: Final = (
    "this command runs in an agent's sandbox, which cannot write to the store: "
    "use Tessera's MCP tools instead, such as `delegate` to add a task"
)
MOUNTED_READ_ONLY: Final = (
    "the store's directory is mounted read-only. In an agent's sandbox, use Tessera's MCP tools instead, "
    "such as `delegate` to add a task. Elsewhere, check the mount and the system log"
)
_SANDBOX_VARIABLES: Final = ("CODEX_SANDBOX", "CODEX_SANDBOX_NETWORK_DISABLED")
_REASONS: Final = {errno.EROFS: READ_ONLY, errno.EIO: FAILING}
# After one of these errors, the commit may or may not have reached the write-ahead log.
_UNKNOWN_OUTCOMES: Final = frozenset(
    {
        apsw.SQLITE_IOERR_FSYNC,
        apsw.SQLITE_IOERR_DIR_FSYNC,
        apsw.SQLITE_IOERR_SHMMAP,
        apsw.SQLITE_IOERR_SHMSIZE,
    }
)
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


class Disk:
    """A rate-limited check that a store's disk is writable."""

    def __init__(self, path: str, index: int, runtime: Runtime) -> None:
        """Watch the store at `path`. `index` is a file descriptor of its -shm file."""
        self._path = path
        self._index = index
        self._elapsed_us = runtime.elapsed_us
        self._checked_us: int | None = None
        self._problem: str | None = None

    def write_problem(self) -> str | None:
        """Return the reason why the disk is not writable, or None. The result is cached for 1 ms."""
        now_us = self._elapsed_us()
        if self._checked_us is None or now_us - self._checked_us >= DISK_CHECK_SECONDS * SECOND_US:
            self._problem = write_problem(self._path, self._index)
            self._checked_us = now_us
        return self._problem


def write_problem(path: str, index: int) -> str | None:
    """Return the reason why an open store is not writable, or None.

    `index` is a file descriptor of the store's -shm file.
    """
    try:
        os.pwrite(index, b"", 0)  # a failed disk rejects even an empty write
        if os.access(f"{path}-shm", os.W_OK) and os.access(f"{path}-wal", os.W_OK):
            return None
    except OSError as error:
        if error.errno in (errno.EROFS, errno.EIO):
            return _REASONS[error.errno]
    return (unwritable_reason(path) or NO_PERMISSION) if os.path.exists(path) else MOVED


def unwritable_reason(path: str) -> str | None:
    """Return the reason why this user cannot write a store's files, or None if they are writable."""
    names = [name for name in (f"{path}-wal", f"{path}-shm") if os.path.exists(name)]
    if not all(os.access(name, os.W_OK) for name in (path, *names)):
        return or_sandbox(MOUNTED_READ_ONLY if os.statvfs(path).f_flag & os.ST_RDONLY else NO_PERMISSION)
    # Prefer the -wal or -shm file: closing the main file would drop this process's SQLite locks on it.
    try:
        os.close(os.open(names[0] if names else path, os.O_RDWR))
    except OSError as error:
        return _REASONS.get(error.errno or 0, or_sandbox(NO_PERMISSION))
    return None


def or_sandbox(reason: str) -> str:
    """Return the reason for a refused write: `reason`, unless this process runs in Codex's sandbox."""
    return SANDBOXED if any(map(os.environ.get, _SANDBOX_VARIABLES)) else reason


def describe_io_error(error: apsw.IOError) -> tuple[str, bool]:
    """Return `(message, unchanged)` for a SQLite I/O error.

    `unchanged` is True if the failed operation is known to have changed nothing.
    """
    code = getattr(error, "extendedresult", 0)
    if code in (apsw.SQLITE_IOERR_READ, apsw.SQLITE_IOERR_SHORT_READ):
        return "the store's file could not be read: check the system log", True
    detail = "could not write to the store's disk: check the system log"
    limit, _ = resource.getrlimit(resource.RLIMIT_FSIZE)
    if limit != resource.RLIM_INFINITY:
        detail = f"{detail}, and whether a file has reached the size limit of {limit:,} bytes (ulimit -f)"
    return detail, code not in _UNKNOWN_OUTCOMES


class Mount(Struct, frozen=True):
    """An entry of the mount table."""

    directory: str
    kind: str
    device: int | None = None


def file_system_risk(path: str) -> str | None:
    """Explain why the file system of the store at `path` is unsafe, or return None.

    Processes coordinate their writes through file locks and the memory-mapped `-shm` file. If the files are
    also reachable from another kernel, or behind a FUSE mount, each side has its own locks and memory. They
    then overwrite each other's commits without any error.

    Why: docs/decisions/sqlite.md#shared-file-systems-get-a-warning
    """
    try:
        kind = _file_system_type(os.path.realpath(path))
    except OSError:
        return None
    name = kind.lower()
    if name in _NETWORK or name.startswith("nfs"):
        category = "a network file system"
    elif name in _VIRTUAL_MACHINE or any(family in name for family in _FAMILIES):
        category = "a shared or FUSE file system"
    else:
        return None
    return (
        f"the store {path} is on {category} ({kind}), which may not share SQLite's locks and memory between "
        "processes, so acknowledged writes can be lost"
    )


@cache
def warn_if_unsafe(path: str) -> None:
    """Log a warning if the store at `path` is on an unsafe file system."""
    if risk := file_system_risk(path):
        log.warning("%s: %s", risk, FILE_SYSTEM_REMEDY)


def _file_system_type(path: str) -> str:
    """Return the type of the file system that holds `path`, which must have no symbolic links."""
    device = os.stat(path if os.path.exists(path) else os.path.dirname(path)).st_dev
    if sys.platform == "linux":
        mounts = _linux_mounts()
    elif device == os.stat("/").st_dev:
        return ""  # the startup disk, which is not worth the time to import psutil
    else:
        mounts = _macos_mounts()
        path = _macos_name(path)
    enclosing = [mount for mount in mounts if f"{path}/".startswith(f"{mount.directory.rstrip('/')}/")]
    # A mount can hide a deeper one, so the device decides first. On btrfs and overlays, none may match.
    enclosing.sort(key=lambda mount: (mount.device == device, len(mount.directory)))
    return enclosing[-1].kind if enclosing else ""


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
