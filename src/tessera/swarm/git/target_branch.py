"""Fast-forward the target branch in the user's repository, and any checkout of that branch.

Why: docs/decisions/swarm.md#git-may-be-killed-too
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from tessera.core.system.atomic_write import write_atomically
from tessera.core.system.file_lock import locked
from tessera.swarm.git import stale_locks
from tessera.swarm.git.checkout import HEADS, Checkout
from tessera.swarm.git.clone import Clone
from tessera.swarm.git.command import NETWORK_SECONDS, Git, GitError, GitKilled

FILES_SHOWN_MAX: Final = 10
_REFUSED: Final = re.compile(r"^Aborting$|\.lock'", re.MULTILINE)  # git has not written any file


class Move(msgspec.Struct, frozen=True):
    """A fast-forward in progress, saved to disk so that it can be undone after a crash."""

    branch: str
    directory: str | None = msgspec.field(name="folder")  # where the branch is checked out
    before: str
    after: str


class TargetBranch:
    """The user's target branch. Tessera only fast-forwards it, and never overwrites local changes."""

    def __init__(self, checkout: Checkout, clone: Clone, name: str) -> None:
        self.name = name
        self._checkout = checkout
        self._clone = clone

    def obstacle(self, changed: Sequence[str], added: Sequence[str]) -> str | None:
        """Return the reason why the target branch cannot be fast-forwarded, or None if it can.

        `changed` and `added` are the files that the fast-forward would touch.
        """
        if self._is_being_rewritten():
            return f"a rebase or bisect of {self.name} is in progress: finish or abort it"
        directory = self._checkout.checked_out_in(self.name)
        if directory is None:
            return None
        if not directory.is_dir():
            return f"{self.name} is checked out in {directory}, which is missing: restore that worktree"
        status = (
            "status",
            "--porcelain",
            "-z",
            "--untracked-files=no",
            "--no-renames",
            "--ignore-submodules",
        )
        entries = self._checkout.git_in(directory).fields("--no-optional-locks", *status)
        if edited := sorted({entry[3:] for entry in entries} & set(changed)):
            return f"it would overwrite your changes: commit or stash {_listed(edited)}"
        if existing := [name for name in added if Path(directory, name).is_file()]:
            return f"it would overwrite {_listed(existing)}, which git does not track: move or delete that"
        return None

    def fast_forward(self, before: str, after: str) -> str | None:
        """Fast-forward the user's target branch from the commit `before` to the commit `after`.

        If that is not possible, change nothing and return the reason.
        """
        git = self._checkout.git
        with locked(self._checkout.control_path("landing.lock")):
            self._recover()
            if obstacle := self.obstacle(*git.changed_and_added_files(before, after)):
                return obstacle
            if git.resolve(HEADS + self.name) != before:  # a merge would restore commits that were reset away
                return f"{self.name} has moved"
            directory = self._checkout.checked_out_in(self.name)
            move = Move(self.name, str(directory) if directory else None, before, after)
            write_atomically(self._journal, msgspec.json.encode(move))
            try:
                if directory is None:
                    git.run("update-ref", "-m", "tessera: fast-forward", HEADS + self.name, after, before)
                else:
                    self._checkout.git_in(directory).run(
                        *("-c", f"branch.{self.name}.mergeOptions=", "merge", "--quiet", "--ff-only"),
                        *("--no-overwrite-ignore", after),
                        hooks=not self._clone.is_sandboxed,  # a hook may run the files that land
                        timeout=NETWORK_SECONDS,  # for a hook or a download that hangs
                    )
            except GitError as error:
                obstacle = f"git cannot update {self.name}: {error}"
                is_unfinished = git.resolve(HEADS + self.name) == before and not _REFUSED.search(str(error))
                if directory is not None and is_unfinished:
                    with suppress(GitError):  # git stops halfway if a filter fails or the disk is full
                        _restore_files(self._checkout.git_in(directory), move)
            self._journal.unlink()
            return obstacle

    def recover(self) -> None:
        """Undo an interrupted fast-forward. Raise `GitKilled` if its git process may still be running."""
        if self._journal.exists():
            with locked(self._checkout.control_path("landing.lock")):
                self._recover()

    @property
    def _journal(self) -> Path:
        return self._checkout.control_path("landing.move")

    def _recover(self) -> None:
        if not self._journal.exists():
            return
        checkout = self._checkout
        move = msgspec.json.decode(self._journal.read_bytes(), type=Move)
        locks = [checkout.common_dir / f"{HEADS}{move.branch}.lock"]
        directory = checkout.checked_out_in(move.branch)
        git = checkout.git_in(directory) if directory and str(directory) == move.directory else None
        if git is not None and git.git_dir is not None:
            locks += [git.git_dir / f"{name}.lock" for name in ("index", "HEAD", "ORIG_HEAD")]
        if not stale_locks.remove(locks, checkout.directories()):
            raise GitKilled(f"an earlier git process may still be updating {move.branch}: try again")
        if git is not None and checkout.git.resolve(HEADS + move.branch) == move.before:
            _restore_files(git, move)
        self._journal.unlink()

    def _is_being_rewritten(self) -> bool:
        """Return True if the user is rebasing or bisecting the target branch.

        Tessera must not merge into the branch then, because aborting the operation would undo the merge.
        """
        for git_dir in (self._checkout.common_dir, *self._checkout.linked_worktrees()):
            for name in ("rebase-merge/head-name", "rebase-apply/head-name", "BISECT_START"):
                with suppress(FileNotFoundError):
                    if (git_dir / name).read_text().strip().removeprefix(HEADS) == self.name:
                        return True
        return False


def _restore_files(git: Git, move: Move) -> None:
    """Undo the file changes of an interrupted fast-forward. Later edits by the user are kept."""
    assert move.directory is not None
    changes = git.fields("diff-tree", "-r", "-z", "--name-status", "--no-renames", move.before, move.after)
    for status, name in zip(changes[::2], changes[1::2], strict=True):
        file = Path(move.directory, name)
        if os.path.lexists(file) and (status == "D" or not _is_prefix_of(git, file, f"{move.after}:{name}")):
            continue
        if status == "A":
            git.run("update-index", "--force-remove", "--", name)
            with suppress(FileNotFoundError, NotADirectoryError):
                file.unlink()
        else:
            git.succeeds("checkout", "--quiet", move.before, "--", f":(literal){name}")  # fails if sparse


def _is_prefix_of(git: Git, file: Path, blob: str) -> bool:
    """Return True if `file` is a complete or partly written copy of the git object `blob`."""
    if file.is_dir() and not file.is_symlink():
        return False
    written = os.fsencode(file.readlink()) if file.is_symlink() else file.read_bytes()
    return git.run("cat-file", "--filters", blob).startswith(written)


def _listed(names: Sequence[str]) -> str:
    more = len(names) - FILES_SHOWN_MAX
    return ", ".join(names[:FILES_SHOWN_MAX]) + (f" and {more} more" if more > 0 else "")
