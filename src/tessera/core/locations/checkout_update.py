"""The journal that records an update of the user's checkout, so that an interrupted one can be undone.

Merging an agent's work (*landing* it) replaces files in the checkout. The journal exists while that is under
way, and commands read it to warn of an incomplete update. `state` is Tessera's directory inside `.git`.

Why: docs/decisions/coding-agents.md#git-may-be-killed-too
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from tessera.core.documents import lenient
from tessera.core.system.disk_writes import sync_directory, write_atomically
from tessera.core.system.file_lock import try_lock

# These are in the directory `Repository.state`.
JOURNAL: Final = "checkout-update.json"
LOCK: Final = "checkout-update.lock"  # held while an update runs or is undone
ORIGINALS: Final = "checkout-update.files"  # a directory with the files that the journal's update replaces
PATCHES: Final = "applied"  # a directory, which also has the copies with which changes are undone
_UNATTENDED: Final = (
    "Tessera undoes it when its agents next run. If they are not running, start them with `tessera team`"
    " or `tessera up`"
)


class Update(msgspec.Struct, frozen=True):
    """A fast-forward of `branch` that has begun, and is neither finished nor undone."""

    branch: str
    before: str
    after: str
    git_dir: str | None = "."  # of the worktree that has the branch checked out, relative to the common one
    untouched: tuple[bytes, ...] = ()  # the changed paths whose files the update leaves alone
    problem: str = ""  # why it could not be undone, and what the user can do
    is_uncommitted: bool = False  # only files change, and the update has finished once its `patch` exists

    def describe(self) -> str:
        """Report that the update is incomplete, and what to do."""
        return (
            f"the update of your checkout to commit {self.after[:7]} was interrupted, and is incomplete:"
            f" some files may hold a part of it. {self.problem or _UNATTENDED}"
        )


def patch(state: Path, commit: str) -> Path:
    """Return the file that has a commit's change, once that has been applied to the user's files."""
    return state / PATCHES / f"{commit[:12]}.patch"


def read(state: Path) -> Update | None:
    """Return the update that has begun in the repository with the directory `state`, or None."""
    return lenient.read(state / JOURNAL, Update)


def save(state: Path, update: Update) -> None:
    """Write the journal, so that it survives a power cut."""
    write_atomically(state / JOURNAL, msgspec.json.encode(update))
    sync_directory(state)


def forget(state: Path) -> None:
    """Delete the journal of an update that is finished or undone."""
    (state / JOURNAL).unlink(missing_ok=True)
    sync_directory(state)


def incomplete(state: Path) -> str:
    """Describe an interrupted update of the checkout. Return "" if there is none, or it is still running."""
    update = read(state)
    if update is None or update.git_dir is None:
        return ""
    with suppress(FileNotFoundError), (state / LOCK).open() as lock:
        if not (update.problem or (try_lock(lock.fileno(), shared=True) and read(state) == update)):
            return ""
    return update.describe()
