"""The demo's output directory, which is emptied for each run only if the demo created it."""

from __future__ import annotations

import fcntl
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

MARKER: Final = ".tessera-demo"


class DirectoryUnavailable(Exception):
    """The directory holds other files or is in use by another run."""


@contextmanager
def demo_directory(path: Path) -> Iterator[Path]:
    """Yield an empty directory that is locked for the duration of the block.

    A directory left by an earlier run is emptied first. Raise `DirectoryUnavailable` for any other non-empty
    directory, or if another run holds the lock.
    """
    marker = path / MARKER
    if path.exists() and not marker.is_file() and (not path.is_dir() or any(path.iterdir())):
        raise DirectoryUnavailable(
            f"{path} was not created by this demo: choose another directory with --out"
        )
    path.mkdir(parents=True, exist_ok=True)
    with marker.open("a") as lock_file:
        try:
            fcntl.flock(lock_file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise DirectoryUnavailable(
                f"another run is using {path}: choose another directory with --out"
            ) from None
        _empty(path)
        (path / ".gitignore").write_text("*\n")  # keep the demo's output out of version control
        yield path


def _empty(path: Path) -> None:
    """Remove everything except the marker file, which identifies the directory as the demo's."""
    for entry in path.iterdir():
        if entry.is_dir() and not entry.is_symlink():
            shutil.rmtree(entry)
        elif entry.name != MARKER:
            entry.unlink()
