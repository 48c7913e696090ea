"""Atomic, durable file operations on open directory descriptors, without following symlinks.

A file is written under a unique temporary name, synced, and then linked or renamed into place, after which
the directory is synced. After a power cut it is therefore either complete or absent. Readers ignore temporary
names.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

from tessera.core.system.disk_writes import flush_drive
from tessera.messages.errors import LedgerDamaged

MESSAGE_FILE_BYTES_MAX: Final = 64 << 20  # any file that the mail system reads
TEMP_PREFIX: Final = ".message.tmp-"
_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
_FILE: Final = os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK  # Never block on a FIFO.
_NEW: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC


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
