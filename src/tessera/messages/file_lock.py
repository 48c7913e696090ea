"""Advisory reader-writer locks on a directory's `.lock` file, released when the holding process exits."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tessera.core.errors import Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.system.file_lock import try_lock
from tessera.messages.directories import Directory
from tessera.messages.errors import LedgerDamaged

LEDGER_LOCK_SECONDS_MAX: Final = 60  # how long sending or reading mail waits for the sender's lock
NAME: Final = ".lock"
_PAUSE_SECONDS: Final = (0.001, 0.02)  # Range of the random delay between attempts.
_PAUSE_FACTOR_MIN: Final = 0.05  # The delay shrinks to this fraction, to favor long waiters.
_OPEN: Final = os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK


@contextmanager
def exclusive(
    directory: Directory, runtime: Runtime, seconds: float = LEDGER_LOCK_SECONDS_MAX
) -> Iterator[None]:
    """Hold a directory's lock exclusively. The lock file is created if missing and is never removed.

    Raises `Unavailable` if the lock is not free within `seconds`. The error names the process that holds the
    lock. Raises `LedgerDamaged` if the lock file is not a regular file, and may raise `OSError`.
    """
    fd = _acquire(directory, os.O_RDWR | os.O_CREAT, runtime, seconds)
    try:
        yield
    finally:
        os.close(fd)


@contextmanager
def shared(
    directory: Directory, runtime: Runtime, seconds: float = LEDGER_LOCK_SECONDS_MAX
) -> Iterator[bool]:
    """Hold a directory's lock in shared mode, and yield True if the lock was taken.

    If the lock file does not exist, this yields False without locking, because readers never create files.
    Raises the same errors as `exclusive`.
    """
    try:
        fd = _acquire(directory, os.O_RDONLY, runtime, seconds)
    except FileNotFoundError:
        yield False
        return
    try:
        yield True
    finally:
        os.close(fd)


def _acquire(directory: Directory, flags: int, runtime: Runtime, seconds: float) -> int:
    """Lock a directory's lock file and return the file descriptor.

    Retry if the file is replaced meanwhile.
    """
    deadline_us = runtime.elapsed_us() + int(seconds * SECOND_US)
    while True:
        fd = os.open(NAME, flags | _OPEN, 0o666, dir_fd=directory.fd)
        try:
            status = os.fstat(fd)
            if not stat.S_ISREG(status.st_mode):
                raise LedgerDamaged(f"the lock file {directory.where(NAME)} is not a regular file")
            _wait(fd, directory, shared=flags == os.O_RDONLY, runtime=runtime, deadline_us=deadline_us)
            if _is_current(directory, status.st_ino):
                return fd
        except BaseException:
            os.close(fd)
            raise
        os.close(fd)  # The lock file was replaced, so lock the new one.


def _wait(fd: int, directory: Directory, shared: bool, runtime: Runtime, deadline_us: int) -> None:
    while not try_lock(fd, shared=shared):
        left_us = deadline_us - runtime.elapsed_us()
        if left_us <= 0:
            raise Unavailable(
                f"{_holder(fd)} holds the lock {directory.where(NAME)}; try again", definite=True
            )
        fraction_left = min(1, left_us / (LEDGER_LOCK_SECONDS_MAX * SECOND_US))
        runtime.sleep(runtime.uniform(*_PAUSE_SECONDS) * max(_PAUSE_FACTOR_MIN, fraction_left))


def _is_current(directory: Directory, inode: int) -> bool:
    try:
        return os.stat(NAME, dir_fd=directory.fd, follow_symlinks=False).st_ino == inode
    except FileNotFoundError:
        return False


def _holder(fd: int) -> str:
    """Describe the process that holds the lock, using `/proc/locks` if available."""
    inode = os.fstat(fd).st_ino
    try:
        table = Path("/proc/locks").read_text(encoding="ascii")
    except OSError:
        return "another process"
    held = re.findall(rf"^\d+: FLOCK +ADVISORY +\w+ +([1-9]\d*) [0-9a-f]+:[0-9a-f]+:{inode} ", table, re.M)
    return f"process {held[0]}" if held else "another process"
