"""Apply a checked change to the user's files, and leave their index and their branch as they are.

The update is that of a fast-forward. In place of the branch's move, its last step saves the patch with which
the user can undo it.

Why: docs/decisions/coding-agents.md#uncommitted-files-are-a-target-like-any-other
"""

from __future__ import annotations

import hashlib
import os
import shlex
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.locations import checkout_update
from tessera.core.locations.checkout_update import Update
from tessera.core.system.atomic_write import write_atomically
from tessera.core.system.disk_sync import sync_directory
from tessera.repository.blockers import Blocked, Kind
from tessera.repository.git import checkout_obstacles
from tessera.repository.git.checkout_files import CheckoutFiles
from tessera.repository.git.clone import SNAPSHOT_REFS
from tessera.repository.git.target_branch import TargetBranch

PATCH_SECONDS: Final = 30 * 86_400  # for which a change can be undone
_TRIED: Final = "-tried/"  # after `ref`, in the ref that keeps the commit of an update
_PATCH: Final = ("diff-tree", "--patch", "--binary", "--no-renames")


class UncommittedFiles(TargetBranch):
    """The files of the worktree in which the branch `name` is checked out."""

    @property
    def ref(self) -> str:
        """The private clone's ref that has their latest snapshot."""
        return snapshot_ref(self.name)

    def applied(self) -> list[str]:
        """Return the commits that have been written to the files since the team was last idle."""
        tried = self.clone.git.refs(self.ref + _TRIED).values()
        return [commit for commit in tried if checkout_update.patch(self.checkout.state, commit).exists()]

    def root(self) -> Path:
        """Return the worktree. Raise `Blocked` if the branch is not checked out."""
        return self._holder().root

    def undo_command(self, commit: str) -> str:
        """Return the command that takes an applied commit's change out of the files again."""
        root = self.checkout.checked_out_in(self.name) or self.checkout.root
        patch = checkout_update.patch(self.checkout.state, commit)
        return shlex.join(["git", "-C", str(root), "apply", "--reverse", "--whitespace=nowarn", str(patch)])

    def _holder(self) -> CheckoutFiles:
        if holder := super()._holder():
            return holder
        raise Blocked(
            Kind.CHECKOUT,
            f"this change continues your uncommitted files on {self.name}, which is not checked out. Switch"
            " back, or have the lead move the task to your current files with `tell`",
        )

    def _is_at(self, commit: str) -> bool:
        """Return True unless a change has been applied since. `_clearance` looks for the user's edits."""
        return all(self.clone.git.is_ancestor(each, commit) for each in self.applied())

    def _clearance(
        self, files: CheckoutFiles, before: str, after: str, removed: Collection[str]
    ) -> checkout_obstacles.Clearance:
        return checkout_obstacles.require_same_files(files, self.clone.git, before, after, removed)

    def _begin(self, before: str, after: str) -> Update:
        checkout_update.patch(self.checkout.state, after).unlink(missing_ok=True)  # of an undone batch
        self.clone.git.run("update-ref", self.ref + _TRIED + after, after)
        return Update(self.name, before, after, is_uncommitted=True)

    def _prepare_ending(
        self,
        files: CheckoutFiles,
        update: Update,
        kept: Collection[str],
        skipped: Collection[str],
        lock: int,
    ) -> Callable[[], None]:
        if skipped:
            names = checkout_obstacles.listed(skipped)
            raise Blocked(Kind.CHECKOUT, f"your sparse checkout leaves out {names}: add that to it")
        git = self.clone.git
        commits = git.text(
            "rev-list", "--reverse", "--first-parent", f"{update.before}..{update.after}"
        ).split()
        paths = [f":(exclude,literal){name}" for name in kept]
        patches = {commit: git.run(*_PATCH, f"{commit}^", commit, "--", *paths) for commit in commits}
        return lambda: self._save(patches)

    def _save(self, patches: dict[str, bytes]) -> None:
        """Write each change's patch, the newest last, and delete those that have expired."""
        directory = self.checkout.state / checkout_update.PATCHES
        directory.mkdir(mode=0o700, exist_ok=True)
        for file in directory.iterdir():
            with suppress(OSError):
                if file.stat().st_mtime < self.runtime.now_us() / SECOND_US - PATCH_SECONDS:
                    file.unlink()
        for commit, patch in patches.items():
            write_atomically(checkout_update.patch(self.checkout.state, commit), patch)
        sync_directory(directory)

    def _run_hook(self, before: str) -> None:
        """Run no hook, because git has merged nothing."""


def snapshot_ref(branch: str) -> str:
    """Return the private clone's ref for the uncommitted files of a branch."""
    return f"{SNAPSHOT_REFS}files-{hashlib.sha256(os.fsencode(branch)).hexdigest()[:16]}"
