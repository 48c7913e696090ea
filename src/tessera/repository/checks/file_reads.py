"""Find out which of a change's files neither the setup nor the check has opened.

File systems record a read if the time of the last one is older than the file. So each file's access time is
set back before the commands run, which needs no tracer and works in a sandbox. "Not read" is a fact. "Read"
proves little, because linters and compilers read files too.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from tessera.repository import untrusted_files


def watch(root: Path, paths: Iterable[str]) -> list[str]:
    """Forget that files were read. Return those that can be watched: none, if reads are not recorded."""
    watched = [path for path in paths if _forget(root, path)]
    if not watched:
        return []
    with untrusted_files.open_file(root, watched[0]) as probe:
        probe.read(1)
    is_recorded = not unread(root, watched[:1])
    return watched if is_recorded and _forget(root, watched[0]) else []


def unread(root: Path, watched: Iterable[str]) -> tuple[str, ...]:
    """Return the watched files that no process has read."""
    statuses = {path: untrusted_files.status(root, path) for path in watched}
    return tuple(path for path, status in statuses.items() if status and status.st_atime_ns == 0)


def _forget(root: Path, path: str) -> bool:
    status = untrusted_files.status(root, path)
    if not (status and stat.S_ISREG(status.st_mode) and status.st_size):
        return False
    with suppress(OSError), untrusted_files.parent_of(root, path) as (directory, name):
        os.utime(name, ns=(0, status.st_mtime_ns), dir_fd=directory, follow_symlinks=False)
        return True
    return False
