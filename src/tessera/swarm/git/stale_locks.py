"""Lock files that a killed git has left behind. Git never removes them, and refuses to work beside them.

Why: docs/decisions/swarm.md#git-may-be-killed-too
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

CLOCK_DOUBT_SECONDS: Final = 1.0  # a process's start is told less exactly than a file's


def remove_stale(locks: Iterable[Path], folders: Sequence[Path]) -> bool:
    """Remove each of these locks that no process can hold. Whether none of them is left. `folders` are the
    checkouts of the repository.
    """
    are_gone = True
    for lock in locks:
        with suppress(FileNotFoundError):
            found = lock.stat()
            if _may_be_held(lock, found.st_mtime, folders) or lock.stat().st_ctime_ns != found.st_ctime_ns:
                are_gone = False
            else:
                lock.unlink()
    return are_gone


def _may_be_held(lock: Path, written_at: float, folders: Sequence[Path]) -> bool:
    """Whether a process has the file open, or a git that is older than the file still works here. Git closes
    a lock that it holds while an editor or a hook runs.
    """
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):  # it has ended, or is another user's
            if process.create_time() > written_at + CLOCK_DOUBT_SECONDS:
                continue
            is_git = process.name() == "git" or process.name().startswith("git-")
            if is_git and any(map(Path(process.cwd()).is_relative_to, folders)):
                return True
            if any(file.path == str(lock) for file in process.open_files()):
                return True
    return False
