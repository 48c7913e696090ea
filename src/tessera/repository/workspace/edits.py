"""Notice what the user has changed in a directory that Tessera has given them, including ignored files."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from msgspec import Struct

from tessera.repository.git import own_repository
from tessera.repository.git.command import GitError
from tessera.repository.git.worktree import Worktree, fingerprint

_CACHES: Final = frozenset({"__pycache__", ".DS_Store"})
_GIT_STATE: Final = (
    ("--no-optional-locks", "status", "--porcelain", "--untracked-files=no"),
    ("for-each-ref", "refs/heads", "refs/stash"),
    ("rev-list", "--walk-reflogs", "HEAD", "--"),  # has the commits that are on no branch
)


class Contents(Struct, frozen=True):
    """Fingerprints of a directory's files and of its git repository."""

    git: bytes
    files: dict[bytes, bytes]
    installed: dict[bytes, bytes]  # the files of dependencies, to which running the project adds caches


def _read_contents(worktree: Worktree) -> Contents:
    """Return the current contents of a worktree that has the user's own repository."""
    git = own_repository._users_git(worktree)
    contents = Contents(hashlib.sha256(b"".join(git.run(*each) for each in _GIT_STATE)).digest(), {}, {})
    for file, is_installed in _files(worktree.path, is_installed=False):
        name = file.relative_to(worktree.path)
        if is_installed:  # there are too many to read
            status = file.lstat()
            contents.installed[bytes(name)] = b"%d %d" % (status.st_size, status.st_mtime_ns)
        else:
            contents.files[bytes(name)] = fingerprint(worktree.path, str(name))
    return contents


def _differs_from(worktree: Worktree, before: Contents) -> bool:
    """Return True if there are edits, new files or commits since `before`, or if that cannot be ruled out."""
    try:
        now = _read_contents(worktree)
    except (GitError, OSError):
        return os.path.lexists(worktree.path)
    is_patched = any(now.installed.get(name, old) != old for name, old in before.installed.items())
    return is_patched or (now.git, now.files) != (before.git, before.files)


def _files(directory: Path, *, is_installed: bool, is_root: bool = True) -> Iterator[tuple[Path, bool]]:
    """Yield each file outside the caches that tools rebuild, and whether it is part of a dependency."""
    with os.scandir(directory) as listing:
        entries = {entry.name: entry.is_dir(follow_symlinks=False) for entry in listing}
    if is_root:
        entries.pop(".git", None)
    elif directory.name == "node_modules" or "pyvenv.cfg" in entries:
        is_installed = True
    elif "CACHEDIR.TAG" in entries:
        return
    for name in entries.keys() - _CACHES:
        if entries[name]:
            yield from _files(directory / name, is_installed=is_installed, is_root=False)
        else:
            yield directory / name, is_installed
