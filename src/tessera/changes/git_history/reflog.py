"""Follow a branch through `git branch --move`, which git records in the branch's reflog."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Final, NamedTuple

from tessera.changes.git_history.reader import HEADS, Reader, Unreadable

_ENTRY: Final = re.compile(rf"(?:{HEADS})?(\S+)@\{{(\d+)\}} Branch: (renamed|copied) {HEADS}(\S+) to ")


class Rename(NamedTuple):
    """The time at which a branch lost a name, in seconds, and the name that this branch has today."""

    at: int
    branch: str


def renames_of(git: Reader, name: str) -> list[Rename]:
    """Return the renames of the existing branches that were once called `name`, oldest first."""
    if not git.may_have_logged(f"renamed {HEADS}{name} to "):
        return []
    log = ("log", "-z", "--walk-reflogs", "--date=unix", "--format=%gD %gs", "--grep-reflog=^Branch: ")
    found = []
    copies = set()
    for entry in filter(None, map(_ENTRY.match, git.fields(*log, "--branches", "--"))):  # newest first
        branch, at, action, source = entry.groups()
        if action == "copied":  # the older entries are those of another branch
            copies.add(branch)
        elif source == name and branch not in copies:
            found.append(Rename(int(at), branch))
    return sorted(found)


def last_rename_time(git: Reader, name: str) -> int:
    """Return when an earlier branch lost the name `name`, or 0 if none has."""
    return max((rename.at for rename in renames_of(git, name)), default=0)


def current_name(git: Reader, name: str, since: int | None) -> str:
    """Return today's name of the branch that was called `name` when `last_rename_time` returned `since`."""
    if since is not None:
        with suppress(Unreadable):  # the caller's next git command reports that
            return next((rename.branch for rename in renames_of(git, name) if rename.at > since), name)
    return name
