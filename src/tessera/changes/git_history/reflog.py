"""Read from a branch's reflog how it was renamed, and from where it was created.

Git records `git branch --move` there. The first entry shows who created the branch. It survives a rename,
and is deleted with the branch.
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Final, NamedTuple

from tessera.changes.git_history.reader import HEADS, Reader, Unreadable

_ENTRY: Final = re.compile(rf"(?:{HEADS})?(\S+)@\{{(\d+)\}} Branch: (renamed|copied) {HEADS}(\S+) to ")
CREATED_FROM: Final = "tessera: created from "
_CREATED_BY_GIT: Final = "branch: Created from "
_SWITCHED_FROM: Final = "checkout: moving from "


class Rename(NamedTuple):
    """The time at which a branch lost a name, in seconds, and the name that this branch has today."""

    at: int
    branch: str


def renames_of(git: Reader, name: str) -> list[Rename]:
    """Return the renames of the existing branches that were once called `name`, oldest first."""
    if not git.may_have_logged(f"renamed {HEADS}{name} to "):
        return []
    log = ("log", "-z", "--walk-reflogs", "--date=unix", "--format=%gD %gs", "--grep-reflog=^Branch: ")
    renames = []
    copies = set()
    for entry in filter(None, map(_ENTRY.match, git.fields(*log, "--branches", "--"))):  # newest first
        branch, at, action, source = entry.groups()
        if action == "copied":  # the older entries are those of another branch
            copies.add(branch)
        elif source == name and branch not in copies:
            renames.append(Rename(int(at), branch))
    return sorted(renames)


def last_rename_time(git: Reader, name: str) -> int:
    """Return when an earlier branch lost the name `name`, or 0 if none has."""
    return max((rename.at for rename in renames_of(git, name)), default=0)


def current_name(git: Reader, name: str, since: int | None) -> str:
    """Return today's name of the branch that was called `name` when `last_rename_time` returned `since`."""
    if since is not None:
        with suppress(Unreadable):  # the caller's next git command reports that
            return next((rename.branch for rename in renames_of(git, name) if rename.at > since), name)
    return name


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


def created_from(git: Reader, branch: str) -> str:
    """Return the name from which Tessera or the user has created a branch, or "" if no reflog has it."""
    log = ("log", "-z", "--walk-reflogs", "--ignore-missing", "--format=%gs")
    prefixes = (CREATED_FROM, _CREATED_BY_GIT)
    entries = git.fields(*log, *(f"--grep-reflog=^{prefix}" for prefix in prefixes), HEADS + branch, "--")
    name = entries[-1].removeprefix(CREATED_FROM).removeprefix(_CREATED_BY_GIT) if entries else ""
    if name != "HEAD":
        return name
    # `git switch --create` names the branch only in the reflog of HEAD.
    switches = git.fields(*log, f"--grep-reflog=^{_SWITCHED_FROM}", "HEAD", "--")
    oldest = next((entry for entry in reversed(switches) if entry.endswith(f" to {branch}")), "")
    return oldest.removeprefix(_SWITCHED_FROM).partition(" ")[0]
