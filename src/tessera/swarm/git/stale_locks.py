"""Remove the lock files that a killed git process leaves behind. Git itself never removes them.

Why: docs/decisions/swarm.md#git-may-be-killed-too
"""

from __future__ import annotations

import glob
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

CLOCK_TOLERANCE_SECONDS: Final = 1.0  # a process's start time is less precise than a file's timestamp


def find(directory: Path, pattern: str) -> list[Path]:
    """Return the files that match a glob pattern. Unlike `Path.glob`, tolerate vanishing directories."""
    return [directory / name for name in glob.glob(pattern, root_dir=directory, recursive=True)]


def remove(locks: Iterable[Path], directories: Sequence[Path]) -> bool:
    """Remove each lock file that no process can be holding. Return True if none is left.

    `directories` are the places in which a git process could be working on the repository.
    """
    all_removed = True
    for lock in locks:
        with suppress(FileNotFoundError):
            stat = lock.stat()
            if may_be_held(lock, stat.st_mtime, directories) or lock.stat().st_ctime_ns != stat.st_ctime_ns:
                all_removed = False
            else:
                lock.unlink()
    return all_removed


def may_be_held(lock: Path, written_at: float, directories: Sequence[Path]) -> bool:
    """Return True if a process may still own the git lock file `lock`.

    The owner could be a process that has the file open. It could also be any older git process in
    `directories`, because git can hold a lock without keeping the file open.
    """
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):  # the process has exited or belongs to another user
            if process.create_time() > written_at + CLOCK_TOLERANCE_SECONDS:
                continue
            is_git = process.name() == "git" or process.name().startswith("git-")
            if is_git and any(map(Path(process.cwd()).is_relative_to, directories)):
                return True
            if any(file.path == str(lock) for file in process.open_files()):
                return True
    return False
