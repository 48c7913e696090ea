"""Written bytes that survive a power cut, on every system."""

from __future__ import annotations

import errno
import fcntl
import os
from typing import Final

_FULL: Final[int | None] = getattr(fcntl, "F_FULLFSYNC", None)  # macOS alone has it
_WITHOUT: Final = (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY)  # from a file system that cannot do it


def flush_drive(file: int) -> None:
    """After an `fsync`: return once the bytes are on the disk itself. On macOS `fsync` leaves them in the
    drive's cache; elsewhere nothing is left to do.
    """
    if _FULL is None:
        return
    try:
        fcntl.fcntl(file, _FULL)
    except OSError as error:
        if error.errno not in _WITHOUT:
            raise


def fsync(file: int) -> None:
    """Return once a file is on disk."""
    os.fsync(file)
    flush_drive(file)


def fdatasync(file: int) -> None:
    """The same for a file's bytes and size; its times may be lost. macOS does not tell them apart."""
    if hasattr(os, "fdatasync"):
        os.fdatasync(file)
    else:
        fsync(file)
