"""The branch that work lands in. It is the user's, and may be checked out in the user's own folder.

Why: docs/decisions/swarm.md#git-may-be-killed-too
"""

from __future__ import annotations

import os
from pathlib import Path

import msgspec
from msgspec import Struct

from tessera.swarm import git_locks
from tessera.swarm.repository import GitFailed, Repository


class Move(Struct, frozen=True):
    """A move of the branch that has begun. `folder` is where it is checked out, if it is."""

    branch: str
    folder: str | None
    before: str
    after: str


class TargetBranch:
    """To be used by one process at a time."""

    def __init__(self, repository: Repository, name: str) -> None:
        self.name = name
        self._repository = repository
        self._journal = repository.folder("landing.move")

    def forward(self, before: str, after: str) -> str | None:
        """Move the branch forward from one commit to another, with the files where it is checked out. What
        git says if it cannot; then nothing has changed.
        """
        git, folder = self._repository.git, self._checked_out_in()
        trouble = None
        self._note(Move(self.name, folder, before, before))
        try:
            if folder is None:
                git("update-ref", f"refs/heads/{self.name}", after, before)
            else:
                git("update-index", "-q", "--refresh", cwd=folder, also_fine=[1])
                git("read-tree", "--dry-run", "-m", "-u", before, after, cwd=folder)
                self._note(Move(self.name, folder, before, after))  # no change of the user's is in the way
                git("merge", "--quiet", "--ff-only", "--no-autostash", after, cwd=folder)
        except GitFailed as error:
            trouble = str(error)
        self._journal.unlink()
        return trouble

    def mend(self) -> bool:
        """Take back a move that was cut off: its locks, and the files that it had written. False if a git may
        still be at it.
        """
        if not self._journal.exists():
            return True
        repository, move = self._repository, msgspec.json.decode(self._journal.read_bytes(), type=Move)
        locks = [repository.git_folder / f"refs/heads/{move.branch}.lock"]
        is_checked_out = move.folder is not None and move.folder == self._checked_out_in()
        if is_checked_out:
            own = Path(repository.git("rev-parse", "--absolute-git-dir", cwd=move.folder))
            locks += [own / f"{name}.lock" for name in ("index", "HEAD", "ORIG_HEAD")]
        if not git_locks.remove_stale(locks, repository.checkouts()):
            return False
        if is_checked_out and repository.commit_of(move.branch) == move.before:
            self._restore(move)
        self._journal.unlink()
        return True

    def push(self, remote: str, *, force: bool) -> None:
        """Push the branch. Even with `force`, commits that were never fetched are not overwritten."""
        ref = f"refs/heads/{self.name}"
        options = ["--force-with-lease"] if force else []
        self._repository.git("push", "--quiet", *options, "--", remote, f"{ref}:{ref}")

    def _restore(self, move: Move) -> None:
        """Put the files back that git had begun to replace. One that somebody has edited since stays."""
        assert move.folder is not None
        git = self._repository.git
        changes = git("diff", "--name-status", "--no-renames", "-z", move.before, move.after).split("\0")
        for status, name in zip(changes[::2], changes[1::2], strict=False):
            file = Path(move.folder, name)
            if os.path.lexists(file) and (status == "D" or not self._is_begun(file, f"{move.after}:{name}")):
                continue
            if status == "A":
                git("update-index", "--force-remove", "--", name, cwd=move.folder)
                file.unlink(missing_ok=True)
            else:
                git("checkout", "--quiet", move.before, "--", f":(literal){name}", cwd=move.folder)

    def _is_begun(self, file: Path, blob: str) -> bool:
        """Whether a file holds a blob, or its beginning."""
        if file.is_dir() and not file.is_symlink():
            return False
        written = os.fsencode(file.readlink()) if file.is_symlink() else file.read_bytes()
        return self._repository.output("cat-file", "--filters", blob).startswith(written)

    def _note(self, move: Move) -> None:
        new = self._journal.with_suffix(".new")
        new.write_bytes(msgspec.json.encode(move))
        new.replace(self._journal)

    def _checked_out_in(self) -> str | None:
        ref = f"refs/heads/{self.name}"
        return self._repository.git("for-each-ref", "--format=%(worktreepath)", ref) or None
