"""Write files so that they survive a crash or a power failure, on both Linux and macOS.

`atomic_write` replaces a file so that readers see either the old content or the new, never a part. The other
functions flush files and directories to disk.
"""

from __future__ import annotations

import errno
import fcntl
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Final

_FULLFSYNC: Final[int | None] = getattr(fcntl, "F_FULLFSYNC", None)  # macOS only
# The errors of a file system that does not support F_FULLFSYNC.
_UNSUPPORTED: Final = (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY)


@contextmanager
def atomic_write(path: Path, *, mode: int = 0o600, sync: bool = True) -> Iterator[BinaryIO]:
    """Open a temporary file that replaces `path` when the `with` block ends without an error.

    Args:
        path: The file to write. An existing file keeps its permissions.
        mode: The permissions of a new file, before the umask.
        sync: Flush the content to disk first, so that a power cut cannot leave the file empty.
    """
    temporary = path.with_name(f".{path.name}.tessera-{os.getpid()}")
    temporary.unlink(missing_ok=True)  # left by a killed process that had the same id
    try:
        with open(temporary, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            if path.exists():
                temporary.chmod(stat.S_IMODE(path.stat().st_mode))
            yield file
            if sync:
                file.flush()
                fsync(file.fileno())
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)


def write_atomically(path: Path, content: bytes, *, sync: bool = True) -> None:
    """Replace the file `path` with `content`. See `atomic_write` for its permissions and for `sync`."""
    with atomic_write(path, sync=sync) as file:
        file.write(content)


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
