"""Read and write files in a directory that a less trusted process can change at any time.

No function follows a symbolic link below `root`, or blocks on a named pipe.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from io import BufferedReader
from pathlib import Path, PurePath
from typing import Final

_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY


@contextmanager
def parent_of(root: Path, relative: str | PurePath, *, create: bool = False) -> Iterator[tuple[int, str]]:
    """Open the parent directory of `root/relative`, and yield `(directory descriptor, file name)`.

    With `create`, missing directories are created. Raise `OSError` if the path leaves `root`.
    """
    text = str(relative)
    parts = [part for part in text.split("/") if part not in ("", ".")]  # much faster than pathlib
    if not parts or text.startswith("/") or ".." in parts:
        raise OSError(errno.EINVAL, f"not a path inside {root}", text)
    descriptor = os.open(root, _DIRECTORY)
    try:
        for name in parts[:-1]:
            if create:
                with suppress(FileExistsError):
                    os.mkdir(name, dir_fd=descriptor)
            parent, descriptor = descriptor, os.open(name, _DIRECTORY | os.O_NOFOLLOW, dir_fd=descriptor)
            os.close(parent)
        yield descriptor, parts[-1]
    finally:
        os.close(descriptor)


def make_parents(root: Path, relative: str) -> bool:
    """Create the parent directories of `root/relative`. Return False if one is a link or a file.

    A branch can contain symbolic links to anywhere, so nothing may be written through one.
    """
    try:
        with parent_of(root, relative, create=True):
            return True
    except OSError as error:
        if error.errno not in (errno.ENOTDIR, errno.ELOOP):
            raise
    return False


def open_file(root: Path, relative: str | PurePath) -> BufferedReader:
    """Open the regular file `root/relative` for reading. Raise `OSError` if there is no such file.

    A symbolic link, directory or pipe also raises `OSError`.
    """
    return open(_open(root, relative)[0], "rb")


def _is_name(relative: str | PurePath) -> bool:
    """Return True for a name directly in the root. No directory on its way can be a link."""
    return isinstance(relative, str) and "/" not in relative and relative not in ("", ".", "..")


def _open(root: Path, relative: str | PurePath) -> tuple[int, int]:
    """Open a regular file, and return its descriptor and size."""
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
    if _is_name(relative):
        descriptor = os.open(f"{root}/{relative}", flags)
    else:
        with parent_of(root, relative) as (directory, name):
            descriptor = os.open(name, flags, dir_fd=directory)
    file_status = os.fstat(descriptor)
    if not stat.S_ISREG(file_status.st_mode):
        os.close(descriptor)
        raise OSError(errno.EINVAL, "not a regular file", str(root / relative))
    return descriptor, file_status.st_size


def read(root: Path, relative: str | PurePath, limit: int) -> bytes | None:
    """Return a file's content, or None if it is missing, not a regular file, or above `limit` bytes."""
    try:
        descriptor, size = _open(root, relative)
        try:
            content = b""
            while len(content) < size <= limit and (part := os.read(descriptor, size - len(content))):
                content += part
            return content if size <= limit else None
        finally:
            os.close(descriptor)
    except OSError:
        return None


def write(root: Path, relative: str | PurePath, content: bytes, *, mode: int = 0o600) -> None:
    """Atomically replace a file or link, creating its directories. Raise `OSError` on failure."""
    with parent_of(root, relative, create=True) as (directory, name):
        temporary = f".tessera-{os.getpid()}-{id(content):x}"
        with suppress(FileNotFoundError):
            os.unlink(temporary, dir_fd=directory)
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
        with open(os.open(temporary, flags, mode, dir_fd=directory), "wb") as file:
            file.write(content)
        _replace(directory, temporary, name)


def link(root: Path, relative: str | PurePath, target: Path) -> None:
    """Atomically replace a file or link with a symbolic link. Raise `OSError` on failure."""
    with parent_of(root, relative, create=True) as (directory, name):
        temporary = f".tessera-{os.urandom(8).hex()}"
        os.symlink(target, temporary, dir_fd=directory)
        _replace(directory, temporary, name)


def _replace(directory: int, temporary: str, name: str) -> None:
    try:
        os.rename(temporary, name, src_dir_fd=directory, dst_dir_fd=directory)
    except OSError:
        os.unlink(temporary, dir_fd=directory)
        raise


def status(root: Path, relative: str | PurePath) -> os.stat_result | None:
    """Return the `lstat` result for `root/relative`.

    Return None if the path does not exist, or if one of its parent directories is a symbolic link.
    """
    try:
        if _is_name(relative):
            return os.lstat(f"{root}/{relative}")
        with parent_of(root, relative) as (directory, name):
            return os.lstat(name, dir_fd=directory)
    except OSError:
        return None


def names(root: Path, relative: str | PurePath) -> list[str]:
    """Return the names in the directory `root/relative`, or an empty list if it is not a directory."""
    try:
        with parent_of(root, PurePath(relative, "any")) as (directory, _):  # opens `relative` itself
            return os.listdir(directory)
    except OSError:
        return []


def files(root: Path, relative: str) -> Iterator[str]:
    """Yield the paths, relative to `root`, of the regular files at or below a path."""
    pending = [relative]
    while pending:
        path = pending.pop()
        file_status = status(root, path)
        if file_status and stat.S_ISREG(file_status.st_mode):
            yield path
        else:
            pending += (f"{path}/{name}" for name in names(root, path))


def remove(root: Path, relative: str | PurePath) -> None:
    """Delete a file, a link or a directory tree, if it exists. Raise `OSError` on failure."""
    if file_status := status(root, relative):
        with suppress(FileNotFoundError), parent_of(root, relative) as (directory, name):
            (shutil.rmtree if stat.S_ISDIR(file_status.st_mode) else os.unlink)(name, dir_fd=directory)


def move_into(root: Path, relative: str | PurePath, source: Path) -> None:
    """Atomically replace a file or link with `source`, creating its directories."""
    with parent_of(root, relative, create=True) as (directory, name):
        os.rename(source, name, dst_dir_fd=directory)
