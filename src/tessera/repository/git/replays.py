"""Repeat a merge outside any worktree, to learn what git does by itself, and which conflicts it leaves.

`git merge-tree` would be simpler, but it needs git 2.38, and ignores `.gitattributes` in a bare repository.
"""

from __future__ import annotations

import dataclasses
import os
import tempfile
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct

from tessera.repository.git import changelogs
from tessera.repository.git.command import Git, joined


class Merge(Struct, frozen=True, array_like=True):
    """The commits of a merge of a change's `own` work into the `target` branch."""

    target: str
    own: str
    bases: tuple[str, ...]


class Conflict(NamedTuple):
    """The entries of a conflicting file, each "MODE blob ID", or "" on a side that lacks the file."""

    base: str
    target: str
    own: str


class Replay(NamedTuple):
    """The result of a merge. `tree` lacks the files that have `conflicts`."""

    tree: str
    conflicts: dict[str, Conflict]


def merge_of(git: Git, target: str, own: str, merged: Sequence[str]) -> Merge:
    """Describe the merge of two commits, in which the ancestors `merged` of `own` count as merged."""
    bases = git.text("merge-base", "--all", own, target, *merged, exit_codes=(0, 1))
    return Merge(target, own, tuple(bases.split()))


def replay(git: Git, merge: Merge) -> Replay:
    """Repeat a merge. As in an agent's worktree, entries that both sides add to a changelog are kept."""
    if merge.bases == (merge.target,):
        return Replay(git.tree(merge.own), {})
    with tempfile.TemporaryDirectory() as directory:
        files = Path(directory, "files")  # git writes only those that the merge changes
        files.mkdir()
        env = {**git.env, "GIT_INDEX_FILE": os.path.join(directory, "index"), "GIT_LFS_SKIP_SMUDGE": "1"}
        scratch = dataclasses.replace(git, work_tree=files, env=env)
        scratch.run("read-tree", merge.target)
        scratch.run("merge-recursive", *merge.bases, "--", merge.target, merge.own, exit_codes=(0, 1))
        conflicts = {
            name: conflict
            for name, conflict in _conflicts(scratch).items()
            if not changelogs.resolve(scratch, files, name)
        }
        if conflicts:
            scratch.run("update-index", "--force-remove", "-z", "--stdin", stdin=joined(conflicts))
        return Replay(scratch.text("write-tree"), conflicts)


def _conflicts(git: Git) -> dict[str, Conflict]:
    stages: dict[str, list[str]] = defaultdict(lambda: ["", "", ""])
    for entry in git.fields("ls-files", "--unmerged", "-z"):
        about, _, name = entry.partition("\t")
        mode, blob, stage = about.split()
        stages[name][int(stage) - 1] = f"{mode} blob {blob}"
    return {name: Conflict(*entries) for name, entries in stages.items()}
