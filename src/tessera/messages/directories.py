"""Atomic, durable file operations and locks on open directories, without following symlinks.

A file is written under a unique temporary name, synced, and then linked or renamed into place, after which
the directory is synced. After a power cut it is therefore either complete or absent. Readers ignore temporary
names.

A directory's `.lock` file is an advisory reader-writer lock, which is released when its holder exits.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from tessera.core.errors import Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.system.disk_writes import flush_drive
from tessera.core.system.file_lock import try_lock
from tessera.messages.errors import LedgerDamaged

MESSAGE_FILE_BYTES_MAX: Final = 64 << 20  # any file that the mail system reads
TEMP_PREFIX: Final = ".message.tmp-"
_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
_FILE: Final = os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK  # Never block on a FIFO.
_NEW: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
LEDGER_LOCK_SECONDS_MAX: Final = 60  # how long sending or reading mail waits for the sender's lock
LOCK_FILE: Final = ".lock"
_PAUSE_SECONDS: Final = (0.001, 0.02)  # Range of the random delay between attempts.
_PAUSE_FACTOR_MIN: Final = 0.05  # The delay shrinks to this fraction, to favor long waiters.
_LOCK_FLAGS: Final = os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK


def make_path(path: str, mode: int = 0o777) -> None:
    """Create a directory and any missing parents, and sync the new entries. Raises `OSError`."""
    parent = os.path.dirname(os.path.abspath(path))
    if not os.path.isdir(parent):
        make_path(parent)
    with suppress(FileExistsError):
        os.mkdir(path, mode)
    fd = os.open(parent, _DIRECTORY)
    try:
        _sync(fd)
    finally:
        os.close(fd)


class Directory:
    """An open directory. `temps` is a function that returns a unique suffix for each temporary file."""

    def __init__(self, fd: int, path: str, temps: Callable[[], str]) -> None:
        self.fd = fd
        self.path = path
        self.temps = temps

    @classmethod
    def open(cls, path: str, temps: Callable[[], str]) -> Directory:
        """Open the directory at `path`. Unlike the other methods, this follows symlinks."""
        return cls(os.open(path, _DIRECTORY), path, temps)

    def __enter__(self) -> Directory:
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self.fd)

    def where(self, name: str) -> str:
        """Return the path of the entry `name`, for use in error messages."""
        return f"{self.path}/{name}"

    def sub(self, name: str, temps: Callable[[], str] | None = None) -> Directory:
        """Open a subdirectory. Raises `OSError`, including when the entry is a symlink."""
        fd = os.open(name, _DIRECTORY | os.O_NOFOLLOW, dir_fd=self.fd)
        return Directory(fd, self.where(name), temps or self.temps)

    def sub_or_none(self, name: str) -> Directory | None:
        """Open a subdirectory, or return None if it does not exist."""
        try:
            return self.sub(name)
        except FileNotFoundError:
            return None

    def make_sub(self, name: str, *, sync: bool = False) -> Directory:
        """Open a subdirectory, creating it if it is missing.

        The parent directory is synced only if the subdirectory was created. Pass `sync=True` to always sync,
        in case an earlier process created the subdirectory and crashed before syncing.
        """
        created = True
        try:
            os.mkdir(name, dir_fd=self.fd)
        except FileExistsError:
            created = False
        if created or sync:
            self.sync()
        return self.sub(name)

    def names(self) -> list[str]:
        """Return the sorted entry names. See `scan`."""
        return sorted(self.scan())

    def scan(self) -> Iterator[str]:
        """Yield the entry names in any order, excluding temporary files.

        Raises `LedgerDamaged` if a name is not valid UTF-8.
        """
        with os.scandir(self.fd) as entries:
            for entry in entries:
                name = entry.name
                if name.startswith(TEMP_PREFIX):
                    continue
                try:
                    name.encode()
                except UnicodeEncodeError as error:
                    raise LedgerDamaged(f"a filename is not UTF-8: {self.where(ascii(name))}") from error
                yield name

    def has(self, name: str) -> bool:
        """Return True if an entry of any type has this name."""
        try:
            os.stat(name, dir_fd=self.fd, follow_symlinks=False)
        except FileNotFoundError:
            return False
        return True

    def read(self, name: str) -> bytes:
        """Read a file. Raises `OSError`, or `LedgerDamaged` if it is too large or not a regular file."""
        fd = os.open(name, _FILE, dir_fd=self.fd)
        try:
            status = os.fstat(fd)
            if not stat.S_ISREG(status.st_mode):
                raise LedgerDamaged(f"{self.where(name)} is not a regular file")
            if status.st_size > MESSAGE_FILE_BYTES_MAX:
                raise LedgerDamaged(
                    f"{self.where(name)} is larger than {MESSAGE_FILE_BYTES_MAX:,} bytes, the limit for a "
                    "mail file"
                )
            content = os.read(fd, status.st_size + 1)
            while len(content) < status.st_size and (more := os.read(fd, status.st_size)):
                content += more
            return content
        finally:
            os.close(fd)

    def read_or_none(self, name: str) -> bytes | None:
        """Read a file, or return None if it does not exist."""
        try:
            return self.read(name)
        except FileNotFoundError:
            return None

    def create(self, name: str, content: bytes) -> None:
        """Create a file atomically and durably. Raises `FileExistsError` or another `OSError`."""
        temp = self._write_temporary(content)
        try:
            os.link(temp, name, src_dir_fd=self.fd, dst_dir_fd=self.fd, follow_symlinks=False)
        finally:
            self._discard(temp)
        self.sync()

    def replace(self, name: str, content: bytes) -> None:
        """Replace a file atomically and durably. Raises `OSError`."""
        temp = self._write_temporary(content)
        try:
            os.rename(temp, name, src_dir_fd=self.fd, dst_dir_fd=self.fd)
        except OSError:
            self._discard(temp)
            raise
        self.sync()

    def sync_file(self, name: str) -> None:
        """Sync a file whose writer may have crashed before syncing it. Raises `OSError`."""
        fd = os.open(name, _FILE, dir_fd=self.fd)
        try:
            _sync(fd)
        finally:
            os.close(fd)
        self.sync()

    def link_to(self, name: str, other: Directory) -> None:
        """Durably hard-link a file into another directory. Raises `FileExistsError` or another `OSError`."""
        os.link(name, name, src_dir_fd=self.fd, dst_dir_fd=other.fd, follow_symlinks=False)
        other.sync()

    def move_to(self, name: str, other: Directory) -> None:
        """Durably move a file to another directory. Raises `OSError`."""
        os.rename(name, name, src_dir_fd=self.fd, dst_dir_fd=other.fd)
        other.sync()
        self.sync()

    def remove(self, name: str) -> None:
        """Durably remove a file if it exists. Raises `OSError`."""
        with suppress(FileNotFoundError):
            os.unlink(name, dir_fd=self.fd)
        self.sync()

    def sweep(self, owner: str) -> None:
        """Remove leftover temporary files whose names contain the tag `owner`.

        Crashed processes leave such files.
        """
        prefix = f"{TEMP_PREFIX}{owner}-"
        for name in os.listdir(self.fd):
            if name.startswith(prefix):
                self._discard(name)

    def sync(self) -> None:
        """Sync the directory's entries to disk. Raises `OSError`."""
        _sync(self.fd)

    def _discard(self, temp: str) -> None:
        """Remove a temporary file, ignoring errors.

        A leftover file is harmless, because readers skip temporary names.
        """
        with suppress(OSError):
            os.unlink(temp, dir_fd=self.fd)

    def _write_temporary(self, content: bytes) -> str:
        """Write and sync a new temporary file, and return its name."""
        temp = TEMP_PREFIX + self.temps()
        fd = os.open(temp, _NEW, 0o666, dir_fd=self.fd)
        try:
            remaining = memoryview(content)
            while remaining:
                remaining = remaining[os.write(fd, remaining) :]
            _sync(fd)
        except OSError:
            self._discard(temp)
            raise
        finally:
            os.close(fd)
        return temp


def _sync(fd: int) -> None:
    os.fsync(fd)
    flush_drive(fd)


@contextmanager
def exclusive_lock(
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
def shared_lock(
    directory: Directory, runtime: Runtime, seconds: float = LEDGER_LOCK_SECONDS_MAX
) -> Iterator[bool]:
    """Hold a directory's lock in shared mode, and yield True if the lock was taken.

    If the lock file does not exist, this yields False without locking, because readers never create files.
    Raises the same errors as `exclusive_lock`.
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
        fd = os.open(LOCK_FILE, flags | _LOCK_FLAGS, 0o666, dir_fd=directory.fd)
        try:
            status = os.fstat(fd)
            if not stat.S_ISREG(status.st_mode):
                raise LedgerDamaged(f"the lock file {directory.where(LOCK_FILE)} is not a regular file")
            _wait(fd, directory, flags == os.O_RDONLY, runtime, deadline_us)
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
                f"{_holder(fd)} holds the lock {directory.where(LOCK_FILE)}; try again", definite=True
            )
        share = min(1, left_us / (LEDGER_LOCK_SECONDS_MAX * SECOND_US))
        runtime.sleep(runtime.uniform(*_PAUSE_SECONDS) * max(_PAUSE_FACTOR_MIN, share))


def _is_current(directory: Directory, inode: int) -> bool:
    try:
        return os.stat(LOCK_FILE, dir_fd=directory.fd, follow_symlinks=False).st_ino == inode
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
