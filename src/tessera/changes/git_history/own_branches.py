"""Recognize the branches that Tessera has created for changes, by the first entry of their reflogs.

Git keeps that entry through a rename, and deletes it with the branch.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from tessera.changes.git_history.reader import HEADS, Reader

CREATED_FROM: Final = "tessera: created from "


class Origin(NamedTuple):
    """Where a branch was created."""

    base: str  # a branch, or a commit if none was checked out
    commit: str


def origin_of(git: Reader, branch: str) -> Origin | None:
    """Return where Tessera has created a branch. Return None if it has not, or the branch is gone."""
    if not git.may_have_logged(CREATED_FROM, branch):
        return None
    log = ("log", "-z", "--walk-reflogs", "--ignore-missing", "--format=%H %gs")
    for entry in git.fields(*log, f"--grep-reflog=^{CREATED_FROM}", HEADS + branch, "--"):
        commit, _, message = entry.partition(" ")
        return Origin(message.removeprefix(CREATED_FROM), commit)
    return None
