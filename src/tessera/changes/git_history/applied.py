"""Look for work that was applied to the user's uncommitted files. No commit of theirs records it.

Only Tessera's private clone has the change's commit. Its files are compared with the user's, and a file that
has been edited since counts as having the change.

Why: docs/decisions/coding-agents.md#landed-is-checked-against-git
"""

from __future__ import annotations

import os
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.changes.git_history.reader import HEADS, OBJECT_ID, Reader, Unreadable
from tessera.core.locations.private_state import clones_of

SEARCHED_COMMITS_MAX: Final = 1_000  # for the user's commit on which the files were based
COMPARED_FILES_MAX: Final = 200  # of a larger change, only the first ones are compared
_Versions = dict[str, str]  # the id of each existing file's content, by its path


def is_absent(git: Reader, commit: str, branch: str, *, in_files: bool) -> bool:
    """Return True if `branch` certainly has no part of the applied `commit`.

    With `in_files`, the files of the branch's worktree are examined instead of its last commit.
    """
    if not OBJECT_ID.fullmatch(commit):
        return False
    for clone in clones_of(git.git_dir, git.common_dir):
        with suppress(Unreadable, OSError):  # it is another checkout's clone, or git has collected the commit
            return _is_absent(git, Reader(clone), commit, branch, in_files=in_files)
    return False


def _is_absent(git: Reader, clone: Reader, commit: str, branch: str, *, in_files: bool) -> bool:
    paths = clone.fields("diff-tree", "-r", "-z", "--name-only", "--no-renames", f"{commit}^", commit)
    paths = paths[:COMPARED_FILES_MAX]
    current = _in_files(git, branch, paths) if in_files else _in_commit(git, HEADS + branch, paths)
    if current is None or not paths:
        return False
    applied = _in_commit(clone, commit, paths)
    starts = (f"{commit}^", *_committed_base(git, clone, commit, branch))
    earlier = [_in_commit(clone, start, paths) for start in starts]
    return all(_is_undone(path, current, applied, earlier) for path in paths)


def _is_undone(path: str, current: _Versions, applied: _Versions, earlier: list[_Versions]) -> bool:
    version = current.get(path)
    return version != applied.get(path) and any(version == each.get(path) for each in earlier)


def _committed_base(git: Reader, clone: Reader, commit: str, branch: str) -> list[str]:
    """Return the newest commit of the user's branch from which `commit` descends, if there is one."""
    newest = ("rev-list", "--topo-order", f"--max-count={SEARCHED_COMMITS_MAX}")
    own = set(git.run(*newest, HEADS + branch, "--").split())
    return [each.decode() for each in clone.run(*newest, f"{commit}^", "--").split() if each in own][:1]


def _in_commit(git: Reader, commit: str, paths: Collection[str]) -> _Versions:
    entries = git.fields("--literal-pathspecs", "ls-tree", "-rz", "--full-tree", commit, "--", *paths)
    return {path: header.split()[2] for header, _, path in (entry.partition("\t") for entry in entries)}


def _in_files(git: Reader, branch: str, paths: Collection[str]) -> _Versions | None:
    """Return the versions in the worktree that has `branch` checked out, or None if there is none."""
    root = os.fsdecode(git.run("for-each-ref", "--format=%(worktreepath)", HEADS + branch)).rstrip("\n")
    if not root or not Path(root).is_dir():
        return None
    links = [path for path in paths if Path(root, path).is_symlink()]
    files = [path for path in paths if path not in links and Path(root, path).is_file()]
    hashed = Reader(git.git_dir.resolve()).run("-C", root, "--work-tree=.", "hash-object", "--", *files)
    versions = dict(zip(files, hashed.decode().split(), strict=True))
    for path in links:
        target = os.readlink(os.fsencode(Path(root, path)))
        versions[path] = git.run("hash-object", "--stdin", stdin=target).decode().strip()
    return versions
