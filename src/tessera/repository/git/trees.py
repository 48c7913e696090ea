"""Read and write git trees without a worktree."""

from __future__ import annotations

import os
import tempfile
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from tessera.repository.git.command import Git, GitError
from tessera.repository.git.ref_files import OBJECT_ID

LISTINGS_KEPT: Final = 4
_NOT_FILES: Final = ("000000", "160000")  # the modes of a missing path, and of a submodule


class _Listing(NamedTuple):
    git_dir: Path | None
    commit: str
    files: dict[str, str]


_listings: Final = deque[_Listing](maxlen=LISTINGS_KEPT)  # newest first


def files(git: Git, commit: str) -> Mapping[str, str]:
    """Map the paths of a commit's files and links to their entries, "MODE blob ID".

    The last few listings are kept, and a new one is derived from them. Callers should keep none.
    """
    if git.query_cache is None or not OBJECT_ID.fullmatch(commit):
        return _listed(git, commit)
    known = [cached for cached in _listings.copy() if cached.git_dir == git.git_dir]
    for cached in known:
        if cached.commit == commit:
            return cached.files
    listing = _derived(git, known[0], commit) if known else _listed(git, commit)
    _listings.appendleft(_Listing(git.git_dir, commit, listing))
    return listing


def differences(git: Git, before: str, after: str) -> dict[str, tuple[str, str]]:
    """Map the paths that differ between two commits to both entries. An entry is "" if there is no file."""
    fields = git.changed_entries(before, after)
    entries = {}
    for line, path in zip(fields[::2], fields[1::2], strict=True):
        old_mode, new_mode, old_id, new_id, _ = line.removeprefix(":").split()
        old = "" if old_mode in _NOT_FILES else f"{old_mode} blob {old_id}"
        new = "" if new_mode in _NOT_FILES else f"{new_mode} blob {new_id}"
        if old != new:
            entries[path] = old, new
    return entries


def _listed(git: Git, commit: str) -> dict[str, str]:
    entries = (entry.split("\t", 1) for entry in git.fields("ls-tree", "-rz", commit))
    return {path: about for about, path in entries if " blob " in about}


def _derived(git: Git, known: _Listing, commit: str) -> dict[str, str]:
    """Build the listing of `commit` from a `known` one and their differences."""
    with suppress(GitError):  # the known commit may have been pruned
        changed = differences(git, known.commit, commit)
        listing = known.files | {path: new for path, (_, new) in changed.items()}
        for path in changed:
            if not listing[path]:
                del listing[path]
        return listing
    return _listed(git, commit)


def edited(git: Git, commit: str, entries: Mapping[str, str]) -> str:
    """Return the id of a copy of `commit`'s tree with other `entries`.

    Each path maps to "MODE blob ID", or to an empty string to remove it.
    """
    removal = f"0 {git.tree(commit)}"  # git requires an id, and ignores it
    lines = "".join(f"{entry or removal}\t{path}\0" for path, entry in entries.items())
    with tempfile.TemporaryDirectory() as directory:
        env = {"GIT_INDEX_FILE": os.path.join(directory, "index")}
        git.run("read-tree", commit, env=env)
        git.run("update-index", "-z", "--index-info", stdin=os.fsencode(lines), env=env)
        return git.text("write-tree", env=env)
