"""Flush files to disk so that they survive a power failure, on both Linux and macOS."""

from __future__ import annotations

import errno
import fcntl
import os
from typing import Final

_FULLFSYNC: Final[int | None] = getattr(fcntl, "F_FULLFSYNC", None)  # macOS only
# The errors of a file system that does not support F_FULLFSYNC.
_UNSUPPORTED: Final = (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY)


def flush_drive(file: int) -> None:
    """Flush the drive's write cache, which `fsync` does not do on macOS. A no-op on other systems."""
    if _FULLFSYNC is None:
        return
    try:
        fcntl.fcntl(file, _FULLFSYNC)
    except OSError as error:
        if error.errno not in _UNSUPPORTED:
            raise


def fsync(file: int) -> None:
    """Flush a file's data and metadata to disk."""
    os.fsync(file)
    flush_drive(file)


def fdatasync(file: int) -> None:
    """Flush a file's data and size to disk. Its timestamps are flushed only on macOS."""
    if hasattr(os, "fdatasync"):
        os.fdatasync(file)
    else:
        fsync(file)


def sync_directory(directory: os.PathLike[str]) -> None:
    """Flush a directory to disk, so that files that were created or renamed in it keep their names."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fsync(descriptor)
    finally:
        os.close(descriptor)
