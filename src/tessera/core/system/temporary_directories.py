"""Temporary directories that can be cleaned up even if the process that created them was killed.

A process locks its directory, and the kernel releases the lock when the process exits. So a directory without
a lock is abandoned. A new directory is locked before it gets its final name, so that it never looks
abandoned.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path

from tessera.core.system.file_lock import try_lock


class TemporaryDirectory:
    """A private temporary directory. When used as a context manager, it is removed on exit."""

    def __init__(self, prefix: str, parent: Path | None = None) -> None:
        """Create a directory whose name starts with `prefix`. Raises `OSError` if that fails."""
        hidden = tempfile.mkdtemp(prefix=f".{prefix}", dir=parent)
        self._lock: int | None = os.open(hidden, os.O_RDONLY)
        with suppress(OSError):  # on a file system without locks, `sweep` removes nothing
            try_lock(self._lock)
        self.path = Path(hidden).with_name(Path(hidden).name.removeprefix("."))
        Path(hidden).rename(self.path)

    def __enter__(self) -> Path:
        return self.path

    def __exit__(self, *_: object) -> None:
        self.remove()

    def remove(self) -> None:
        """Remove the directory and its contents. Safe to call more than once."""
        shutil.rmtree(self.path, ignore_errors=True)
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None


def sweep(prefix: str, parent: Path | None = None) -> None:
    """Remove abandoned temporary directories whose names start with `prefix`."""
    for path in Path(parent or tempfile.gettempdir()).glob(f"{prefix}*"):
        with suppress(OSError):  # owned by another user, already removed, or not a directory
            lock = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
            try:
                if try_lock(lock):
                    shutil.rmtree(path, ignore_errors=True)
            finally:
                os.close(lock)
