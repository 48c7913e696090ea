"""The branch that work lands in. It is the user's, and may be checked out in the user's own folder.

Why: docs/decisions/swarm.md#git-may-be-killed-too
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from tessera.swarm.git import stale_locks as git_locks
from tessera.swarm.git.repository import GitFailed, Repository

PUSH_SECONDS_MAX = 600.0  # no other branch lands meanwhile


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

    def obstacle(self, before: str, after: str) -> str | None:
        """What of the user's keeps the branch from moving from one commit to another; None if nothing."""
        git, folder = self._repository.git, self._checked_out_in()
        if self._is_being_rewritten():
            return f"a rebase or a bisection of {self.name} is under way"
        if folder is None:
            return None
        added = git("diff", "--name-only", "--diff-filter=A", "--no-renames", "-z", before, after).split("\0")
        if there := [name for name in added if Path(folder, name).is_file()]:  # git overwrites ignored ones
            return f"it would overwrite {', '.join(there)}"
        return self._trouble_of(
            Move(self.name, folder, before, before),
            ("update-index", "-q", "--unmerged", "--refresh"),
            ("read-tree", "--dry-run", "-m", "-u", before, after),
        )

    def forward(self, before: str, after: str) -> str | None:
        """Move the branch forward, with the files where it is checked out. Says why if it cannot; then
        nothing has changed.
        """
        if obstacle := self.obstacle(before, after):
            return obstacle
        move = Move(self.name, self._checked_out_in(), before, after)
        if self._repository.commit_of(self.name) != before:  # git would bring back what was reset away
            return f"{self.name} has moved"
        if move.folder is None:
            return self._trouble_of(move, ("update-ref", f"refs/heads/{self.name}", after, before))
        return self._trouble_of(
            move, ("merge", "--quiet", "--ff-only", "--no-autostash", "--no-overwrite-ignore", after)
        )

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
        """Push the branch. Even with `force`, commits that it has never had are not overwritten."""
        ref = f"refs/heads/{self.name}"
        options = ["--force-with-lease", "--force-if-includes"] if force else []
        self._repository.output(
            "push", "--quiet", *options, "--", remote, f"{ref}:{ref}", seconds=PUSH_SECONDS_MAX
        )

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

    def _trouble_of(self, move: Move, *commands: tuple[str, ...]) -> str | None:
        """What git says if it refuses one of these commands. The journal stays if they are cut off."""
        new, trouble = self._journal.with_suffix(".new"), None
        new.write_bytes(msgspec.json.encode(move))
        new.replace(self._journal)
        try:
            for command in commands:
                self._repository.git(*command, cwd=move.folder)
        except GitFailed as error:
            trouble = str(error)
        self._journal.unlink()
        return trouble

    def _is_being_rewritten(self) -> bool:
        """Meanwhile the branch is checked out nowhere, and `git rebase --abort` would take a landing back."""
        shared = self._repository.git_folder
        for own in (shared, *shared.glob("worktrees/*")):
            for name in ("rebase-merge/head-name", "rebase-apply/head-name", "BISECT_START"):
                with suppress(FileNotFoundError):
                    if (own / name).read_text().strip().removeprefix("refs/heads/") == self.name:
                        return True
        return False

    def _checked_out_in(self) -> str | None:
        ref = f"refs/heads/{self.name}"
        return self._repository.git("for-each-ref", "--format=%(worktreepath)", ref) or None
