"""Remove the lock files that a killed git process leaves behind. Git itself never removes them.

Why: docs/decisions/coding-agents.md#git-may-be-killed-too
"""

from __future__ import annotations

import glob
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from tessera.core.system.processes import PROCESS_ERRORS, open_paths

CLOCK_TOLERANCE_SECONDS: Final = 1.0  # a process's start time is less precise than a file's timestamp


def find(directory: Path, pattern: str) -> list[Path]:
    """Return the files that match a glob pattern. Unlike `Path.glob`, tolerate vanishing directories."""
    return [directory / name for name in glob.glob(pattern, root_dir=directory, recursive=True)]


def remove(locks: Iterable[Path], directories: Sequence[Path]) -> bool:
    """Delete the stale files among the git lock files `locks`. Return True if all are gone.

    A lock is kept if a process has it open, or if a git process running in one of `directories` may own it.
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

    Only processes that started before the lock was written (`written_at`) count. A process may own the lock
    if it has the file open. So may any git process running in one of `directories`, because git holds a lock
    without keeping the file open while an editor or a hook runs.
    """
    for process in psutil.process_iter():
        with suppress(*PROCESS_ERRORS):  # the process has exited or belongs to another user
            if process.create_time() > written_at + CLOCK_TOLERANCE_SECONDS:
                continue
            is_git = process.name() == "git" or process.name().startswith("git-")
            if is_git and any(map(Path(process.cwd()).is_relative_to, directories)):
                return True
            if str(lock) in open_paths(process):
                return True
    return False
