"""Creates, identifies and replaces the files of a SQLite store.

A new file is written under a temporary name, and then moved into place.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from tessera.core.errors import InvalidRequest, NotFound, Unavailable
from tessera.core.runtime import Runtime
from tessera.core.system import disk_writes

fsync = disk_writes.fsync  # a module attribute, so that tests can replace it
SIDECARS = ("-wal", "-shm", "-journal")  # suffixes of the files that SQLite keeps next to a database


@contextmanager
def translate_os_errors() -> Iterator[None]:
    """Convert `OSError` to an `Unavailable` error that tells the caller that nothing was changed.

    Use this only around code that writes to temporary files, or does not write at all.
    """
    try:
        yield
    except OSError as error:
        name = f"{error.filename}: " if error.filename else ""
        raise Unavailable(f"{name}{error.strerror or error}", definite=True) from error


PRIVATE: Final = 0o600  # only the owner may read briefs, outputs and API key hashes


def existing(path: str) -> str:
    """Return `path`, or raise `NotFound` if there is no store file there."""
    if not os.path.exists(path):
        raise NotFound(
            f"there is no store at {path}: change to the directory that has the store, or name it with "
            "--store or TESSERA_STORE. To create one, run `tessera queues define NAME`, or start a Python "
            "app's worker with `tessera work MODULE:APP`"
        )
    return path


def create_private(path: str) -> bool:
    """Create a store's file with owner-only permissions, unless it exists. Return True if it was created.

    SQLite gives the -wal and -shm files the same permissions.
    """
    with suppress(OSError):  # SQLite reports a bad path when it opens the file
        os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_RDWR, PRIVATE))
        return True
    return False


def mode_of(path: str) -> int:
    """Return the permissions of the file at `path`, or owner-only permissions if it does not exist."""
    try:
        return stat.S_IMODE(os.stat(path).st_mode)
    except FileNotFoundError:
        return PRIVATE


@contextmanager
def partial(file: str, runtime: Runtime, mode: int) -> Iterator[str]:
    """Create an empty temporary file next to `file`, and yield its path, which ends in `.partial`.

    The temporary file is removed when the `with` block ends, unless it was moved. A crash leaves it behind.
    """
    name = f"{file}.{runtime.new_id('')}.partial"
    os.close(os.open(name, os.O_CREAT | os.O_EXCL | os.O_RDWR, mode))
    try:
        yield name
    finally:
        Path(name).unlink(missing_ok=True)
        remove_sidecars(name)


def remove_sidecars(file: str) -> None:
    """Delete the files that SQLite keeps next to a database, if there are any."""
    for suffix in SIDECARS:
        Path(file + suffix).unlink(missing_ok=True)


class StoreFiles:
    """Detects that an open store's database, -wal or -shm file was removed or replaced.

    SQLite keeps using an unlinked file. Data written there would be lost, and a process that opened the
    replacement would not see our locks.
    """

    def __init__(self, path: str) -> None:
        """Record the inodes of the database, -wal and -shm files. The store must be open, so they exist."""
        self._names = [path, f"{path}-wal", f"{path}-shm"]
        self._held = [identity(name) for name in self._names]

    def are_replaced(self) -> bool:
        """Return True if any of the files has been removed or replaced."""
        return [identity(name) for name in self._names] != self._held


def identity(name: str) -> tuple[int, int] | None:
    """Return a file's device and inode, or None if it does not exist."""
    try:
        status = os.stat(name)
    except (FileNotFoundError, NotADirectoryError):
        return None
    return status.st_dev, status.st_ino


def sync(file: str) -> None:
    """Flush a file to disk.

    Call this only when no SQLite connection has the file open. This function opens and closes the file, and
    closing a file releases all of the process's locks on it.
    """
    descriptor = os.open(file, os.O_RDONLY)
    try:
        fsync(descriptor)
    finally:
        os.close(descriptor)


def sync_directory_of(file: str) -> None:
    """Flush the directory that contains `file` to disk."""
    sync(str(directory_of(file)))


def directory_of(file: str) -> Path:
    """Return the directory that contains `file`, with symlinks resolved."""
    return Path(file).resolve().parent


def move_into_place(name: str, file: str, *, replace: bool) -> None:
    """Move a file from the path `name` to the path `file`, and make the move durable.

    The contents must already be synced to disk. With `replace=False`, raises `InvalidRequest` if the
    destination exists.
    """
    if replace:
        os.replace(name, file)
    else:
        _link(name, file)
    sync_directory_of(file)


def require_absent(file: str) -> None:
    """Raise `InvalidRequest` if the path already exists."""
    if os.path.lexists(file):
        raise InvalidRequest(f"{file} already exists: choose another path, or use --force")


def _link(name: str, file: str) -> None:
    try:
        os.link(name, file)
    except FileExistsError:
        require_absent(file)
        raise
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.ENOTSUP, errno.EOPNOTSUPP, errno.EMLINK):
            raise
        require_absent(file)
        os.rename(name, file)  # the file system does not support hard links


def same(first: str, second: str) -> bool:
    """Return True if two paths refer to the same file."""
    try:
        return os.path.samefile(first, second)
    except FileNotFoundError:
        return os.path.realpath(first) == os.path.realpath(second)
