"""Detects a disk that no longer accepts writes.

SQLite memory-maps the -shm file. If the disk becomes read-only, writing to that mapping kills the process
with SIGBUS. The engine therefore checks the disk first and reports the cause as an error.
"""

from __future__ import annotations

import errno
import os
import resource
from typing import Final

import apsw

from tessera.core.limits import SECOND_US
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


class Disk:
    """A rate-limited check that a store's disk is writable."""

    def __init__(self, path: str, index: int, runtime: Runtime) -> None:
        """Watch the store at `path`. `index` is a file descriptor of its -shm file."""
        self._path = path
        self._index = index
        self._elapsed_us = runtime.elapsed_us
        self._checked_us: int | None = None
        self._trouble: str | None = None

    def trouble(self) -> str | None:
        """Return the reason why the disk is not writable, or None. The result is cached for 1 ms."""
        now_us = self._elapsed_us()
        if self._checked_us is None or now_us - self._checked_us >= DISK_CHECK_SECONDS * SECOND_US:
            self._trouble = trouble(self._path, self._index)
            self._checked_us = now_us
        return self._trouble


def trouble(path: str, index: int) -> str | None:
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
