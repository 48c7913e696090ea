"""The worktree in which branches are merged and checked.

Every run of the *check* (the project's test command) gets new files, as in a new clone. Build tools that
compare modification times therefore build the project again. The path is always the same, because the names
of tests can contain it.

One worktree can be *prepared*: its dependencies are installed in advance, and it is set aside until a run
takes it. It returns to the same path, so nothing in it is rewritten.

Why: docs/decisions/coding-agents.md#a-deciding-run-reinstalls
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec

from tessera.changes.problems import Kind
from tessera.core.documents import lenient
from tessera.core.limits import SECOND_US
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.repository.blockers import Blocked
from tessera.repository.git.command import GitError
from tessera.repository.git.state_directory import remove_tree
from tessera.repository.git.worktree import CHECK_WORKTREE, Worktree
from tessera.repository.workspace.workspaces import Workspaces

PREPARED_US_MAX: Final = 3_600 * SECOND_US  # without a lock file, a later installation finds newer versions
_PREPARED: Final = "prepared"  # a directory in the state directory, and one beside the worktrees


class _Prepared(msgspec.Struct, frozen=True):
    """The record of a worktree that is set aside. It exists only while all of its files do."""

    key: str
    installed_at: int  # in microseconds


class CheckWorktree:
    """Creates, resets and sets aside a repository's check worktree. Hold `lock` for every other method."""

    def __init__(self, workspaces: Workspaces) -> None:
        self._workspaces = workspaces
        self._repository = workspaces.repository
        self._clone = workspaces.repository.clone
        self._record = self._clone.state / _PREPARED / "record.json"

    @contextmanager
    def lock(self) -> Iterator[None]:
        """Context manager that waits until no other thread or process uses the worktree."""
        with locked(self._clone.state / "check.lock"):
            yield

    def create(self, commit: str) -> Worktree:
        """Return a new worktree at `commit`. Raise `Blocked` if that fails."""
        try:
            self.discard()
            return self._repository.worktrees.add(CHECK_WORKTREE, commit)
        except (GitError, OSError) as error:
            raise Blocked(Kind.SETUP, self._repository.explain_worktree_error(error)) from error

    def reset(self, commit: str) -> Worktree:
        """Return the worktree at `commit`, for git commands only. This rewrites just the changed files."""
        worktree = self._repository.worktrees.find(CHECK_WORKTREE)
        if worktree is None or worktree.area != self._clone.areas[0]:
            return self.create(commit)
        self._workspaces.release(worktree)  # the last check may have been killed
        try:
            worktree.discard_agent()
            worktree.repair_link()
            worktree.reset(commit)
            worktree.git.run("clean", "--quiet", "-ffdx")
        except (GitError, OSError):
            return self.create(commit)
        return worktree

    def discard(self) -> None:
        """Stop the worktree's processes, run its teardown, and delete it."""
        worktree = self._repository.worktrees.find(CHECK_WORKTREE)
        if worktree is not None:
            self._workspaces.release(worktree)
            self._repository.worktrees.discard(worktree)

    def is_prepared(self, key: str) -> bool:
        """Return True if a recent worktree is set aside under `key`."""
        prepared = lenient.read(self._record, _Prepared)
        if prepared is None or prepared.key != key:
            return False
        return self._repository.runtime.now_us() - prepared.installed_at < PREPARED_US_MAX

    def set_aside(self, worktree: Worktree, key: str) -> None:
        """Keep `worktree`, in which no process runs, for one later run. It replaces an earlier one."""
        self.discard_prepared()
        with locked(self._clone.state / "worktrees.lock"):
            for in_use, aside in self._places(worktree):
                aside.parent.mkdir(exist_ok=True)
                in_use.rename(aside)
        prepared = _Prepared(key, self._repository.runtime.now_us())
        write_atomically(self._record, msgspec.json.encode(prepared), sync=False)

    def take_prepared(self, key: str) -> Worktree | None:
        """Return the worktree that was set aside under `key`, or None."""
        if not self.is_prepared(key):
            return None
        with suppress(OSError):  # the user has deleted some of it
            self._record.unlink()
            self.discard()
            worktree = Worktree(self._clone, CHECK_WORKTREE)
            with locked(self._clone.state / "worktrees.lock"):
                for in_use, aside in reversed(self._places(worktree)):
                    aside.rename(in_use)
            return worktree
        return None

    def discard_prepared(self) -> None:
        """Delete the worktree that is set aside, if any."""
        self._record.unlink(missing_ok=True)
        for area in self._clone.areas:
            remove_tree(area / _PREPARED)

    def _places(self, worktree: Worktree) -> list[tuple[Path, Path]]:
        """Return each of a worktree's directories with its place while it is set aside.

        The git directory leaves last and returns first, so whatever a crash leaves is found and deleted.
        """
        return [
            (worktree.path.parent, worktree.area / _PREPARED / "files"),
            (worktree.private, worktree.area / _PREPARED / "private"),
            (worktree.git_dir, self._clone.state / _PREPARED / "git"),
        ]
