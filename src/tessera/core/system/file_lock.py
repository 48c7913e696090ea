"""Advisory locks between processes. The kernel releases them when their holder exits."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


def try_lock(fd: int, *, shared: bool = False) -> bool:
    """Lock an open file or directory without waiting. Return False if another process holds the lock."""
    try:
        fcntl.flock(fd, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


@contextmanager
def locked(path: Path, *, mode: int = 0o666, busy: Exception | None = None) -> Iterator[int]:
    """Hold an exclusive lock on a file, creating the file if necessary, and yield its descriptor.

    Args:
        path: The lock file. A symbolic link is not followed.
        mode: The permissions of a new lock file, before the umask.
        busy: The error to raise if another process holds the lock. Default: wait for the lock.
    """
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, mode)
    try:
        if busy is None:
            fcntl.flock(fd, fcntl.LOCK_EX)
        elif not try_lock(fd):
            raise busy
        yield fd
    finally:
        fcntl.flock(fd, fcntl.LOCK_UN)  # child processes may have inherited the descriptor
        os.close(fd)
