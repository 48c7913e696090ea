"""Track merge conflicts that leave no markers, such as those in binary files or in deleted files.

Git leaves one side's version in the worktree, and staging it would silently discard the other side. Not every
agent may run `git add`, so a conflict also counts as decided once its file is written, touched or deleted.
"""

from __future__ import annotations

import os
import shlex
import stat
from collections import defaultdict
from typing import Final

import msgspec

from tessera.core.system.disk_writes import write_atomically
from tessera.repository import untrusted_files
from tessera.repository.git.clone import read_record
from tessera.repository.git.worktree import SCANNED_BYTES_MAX, Worktree, conflict_markers, mode_and_id

UNDECIDED_NOTE: Final = "\n\nThis commit has conflicts that nobody has decided."  # ends a commit message
_RECORD: Final = "tessera-markerless-conflicts"  # the modification time of each file after the merge
_BASE, _OURS, _THEIRS = "123"
_Stages = dict[str, tuple[str, str]]  # the mode and object id of each version of a file


def record(worktree: Worktree) -> dict[str, str]:
    """Record the conflicts without markers that a merge has just left.

    Return a description of each file's conflict, with the commands that choose a side.
    """
    descriptions = {}
    times = {}
    for name, stages in _unmerged(worktree).items():
        status = untrusted_files.status(worktree.path, name)
        if stages.keys() == {_BASE}:
            descriptions[name] = "renamed on both sides. Choose among its new names."
            continue
        if status is None or stat.S_ISDIR(status.st_mode):  # a directory is a submodule
            continue
        content = untrusted_files.read(worktree.path, name, SCANNED_BYTES_MAX) or b""
        if not (_OURS in stages and _THEIRS in stages and conflict_markers(content)):
            descriptions[name] = _describe(worktree, name, stages, is_link=stat.S_ISLNK(status.st_mode))
            times[os.fsencode(name)] = status.st_mtime_ns
    write_atomically(worktree.git_dir / _RECORD, msgspec.msgpack.encode(times), sync=False)
    return descriptions


def undecided(worktree: Worktree) -> list[str]:
    """Return the recorded files that still have a conflict and are untouched. Call this before staging."""
    times = read_record(worktree.git_dir / _RECORD, dict[bytes, int])
    if times is None:
        return []
    return [
        name
        for name in _unmerged(worktree)
        if (status := untrusted_files.status(worktree.path, name))
        and status.st_mtime_ns == times.get(os.fsencode(name))
    ]


def _unmerged(worktree: Worktree) -> dict[str, _Stages]:
    files: dict[str, _Stages] = defaultdict(dict)
    for entry in worktree.git.fields("ls-files", "--unmerged", "-z"):
        info, _, name = entry.partition("\t")
        mode, blob, stage = info.split()
        files[name][stage] = mode, blob
    return files


def _describe(worktree: Worktree, name: str, stages: _Stages, *, is_link: bool) -> str:
    """Name a conflict's kind and the commands that decide it. Prefer commands that need no approval."""
    path = shlex.quote(f"./{name}" if name.startswith(("-", ":")) else name)
    keep = f"`git add {path}`" if is_link else f"`touch {path}`"
    if _OURS in stages and _THEIRS in stages:
        ours = stages[_OURS]
        (mode, blob) = stages[_THEIRS]
        # `git show` prints the stored bytes, which is wrong for a link or a file that git-crypt filters.
        is_plain = mode == ours[0] and mode_and_id(worktree.path, name, like=blob) == ours
        take = f"git show {blob} > {path}" if is_plain else f"git checkout --theirs {path}"
        return (
            "changed on both sides, and binary or otherwise not mergeable."
            f" To keep the current version: {keep}. To take the incoming version: `{take}`."
        )
    present, absent = ("current", "incoming") if _OURS in stages else ("incoming", "current")
    kind = (
        f"deleted on the {absent} side, and changed or renamed on the {present} side"
        if _BASE in stages
        else f"only the {present} side has a file here, and the {absent} side renamed or replaced its path"
    )
    return f"{kind}. To keep the file: {keep}. To delete it: `rm {path}`."
