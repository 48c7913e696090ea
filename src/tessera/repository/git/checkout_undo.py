"""Take a change out of the user's files, with the copies that were kept from before and after it.

A file that is still as the change left it gets its original bytes. One that was edited since is merged, so
that only the change is reversed. If that is impossible for any file, none is touched.
"""

from __future__ import annotations

import stat
from pathlib import Path
from typing import Final

from tessera.core.errors import InvalidRequest, InvalidState
from tessera.core.runtime import Runtime
from tessera.repository.blockers import Blocked
from tessera.repository.git import checkout_recovery
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.checkout_copies import Copies, copy_file, files_below, has_same_bytes
from tessera.repository.git.checkout_files import CheckoutFiles, Edited, PathChange, Staging, flush, listed
from tessera.repository.git.command import GitError

_FILE: Final = "100644"  # as an entry, this only shows `CheckoutFiles` that there is a file


class _Conflict(Exception):
    """The user's later edit of a file cannot be separated from the change."""


def undo(copies: Copies, runtime: Runtime) -> list[str]:
    """Undo the change, and return the paths that this has written or deleted.

    Raise `InvalidRequest` if the copies do not exist, and `InvalidState` if something is in the way.
    """
    root = copies.root()
    if root is None:
        raise InvalidRequest(
            f"{copies.directory} has no change to undo. Copy the command from the change's result. It works"
            " for 30 days"
        )
    if not (root / ".git").exists():
        raise InvalidState(f"the worktree {root} no longer exists. Your originals are in {copies.before}")
    checkout = Checkout(root, runtime)
    try:
        with checkout_recovery.exclusive(checkout, runtime):
            return _Undo(copies, CheckoutFiles(checkout.git, checkout.git_dir, root)).run()
    except (Blocked, Edited, OSError) as error:
        raise InvalidState(f"the undo has not finished: {error}. Run it again once that is fixed") from None


class _Undo:
    """Prepares every file in a staging directory, and only then moves them into the worktree."""

    def __init__(self, copies: Copies, files: CheckoutFiles) -> None:
        self._copies = copies
        self._files = files
        self._originals = set(files_below(copies.before))
        self._written = set(files_below(copies.after))
        self._staging = Staging(files.scratch_directory(), (), [], files.git)

    def run(self) -> list[str]:
        stamps = {name: self._files.stamp(name) for name in self._copies.names()}
        changes = []
        conflicts = set()
        for name, stamp in stamps.items():
            try:
                changes += self._prepare(name, exists=stamp is not None)
            except _Conflict:
                conflicts.add(name)
        deleted = {change.name for change in changes if not change.new}
        for change in (change for change in changes if change.new):
            conflicts.update(set(self._files.in_the_way(change)) - deleted)
        if conflicts:
            raise InvalidState(
                f"nothing was undone, because that would lose your later edits of {listed(conflicts)}."
                f" Set those edits aside, or copy what you need from the originals in {self._copies.before}"
            )
        changes.sort(key=lambda change: bool(change.new))
        flush(self._staging.directory / change.name for change in changes if change.new)
        for change in changes:
            self._files.place(change, self._staging, stamps[change.name])
        self._files.finish_directories(changes, ())
        return sorted(change.name for change in changes)

    def _prepare(self, name: str, *, exists: bool) -> list[PathChange]:
        """Stage what `name` must become, and return that step. There is none if it is already undone."""
        current = self._files.root / name
        if name not in self._originals:
            if exists and not has_same_bytes(current, self._copies.after / name):
                raise _Conflict
            return [PathChange(name, _FILE, "")] if exists else []
        copy_file(self._copies.before, self._staging.directory, name)
        staged = self._staging.directory / name
        if exists and name in self._written:
            self._keep_later_edits(current, self._copies.after / name, staged)
        elif name in self._written or (exists and not has_same_bytes(current, staged)):
            raise _Conflict  # the user has deleted it, or created it again
        if exists and has_same_bytes(current, staged) and _mode(current) == _mode(staged):
            return []
        return [PathChange(name, "", _FILE)]

    def _keep_later_edits(self, current: Path, written: Path, staged: Path) -> None:
        """Add to the original in `staged` whatever distinguishes `current` from `written`."""
        is_edited = not (has_same_bytes(current, written) or has_same_bytes(current, staged))
        if any(path.is_symlink() for path in (current, written, staged)):
            if is_edited:
                raise _Conflict
            return
        mode = _mode(staged if _mode(current) == _mode(written) else current)
        if is_edited:
            try:
                merged = self._files.git.run("merge-file", "--stdout", *map(str, (current, written, staged)))
            except GitError:  # the edits overlap, or the file is binary
                raise _Conflict from None
            staged.unlink()  # it may be read-only
            staged.write_bytes(merged)
        staged.chmod(mode)


def _mode(path: Path) -> int:
    return stat.S_IMODE(path.lstat().st_mode)
