"""Ask git which branch a change is merged into, and whether its work is still there.

The repository is that of the *lead*, the agent that the user talks to.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from tessera.changes.assignments import Merge
from tessera.changes.git_history import landed, reflog
from tessera.changes.git_history.reader import HEADS, Unreadable, reader_of
from tessera.changes.models import StoredChange


class Branches:
    """The branches of the repository that contains `directory`. The methods block."""

    def __init__(self, directory: str) -> None:
        self.git = reader_of(Path(directory))

    def target_of(self, merge: Merge) -> str:
        """Return the current name of the branch in which a change lands, or "" if that is unknown."""
        if self.git is None:
            return merge.target
        if merge.target:
            return reflog.current_name(self.git, merge.target, merge.last_rename)
        with suppress(Unreadable):
            return self.git.head()[1]
        return ""

    def is_gone(self, merge: Merge) -> bool:
        """Return True if a change's branch is deleted, or if no worktree has the files that it continues."""
        if self.git is None or not merge.target:
            return False
        ref = f"{HEADS}{self.target_of(merge)}"
        with suppress(Unreadable):
            if merge.is_uncommitted:
                return not self.git.run("for-each-ref", "--format=%(worktreepath)", ref).strip()
            return ref not in self.git.refs(ref)
        return False

    def is_checked_out(self, merge: Merge) -> bool:
        """Return True if the lead's checkout is on the branch in which a change lands."""
        with suppress(Unreadable):
            return self.git is not None and self.git.head()[1] == self.target_of(merge)
        return False

    def verdict(self, found: StoredChange) -> landed.Verdict:
        """Look for the work of a change that has landed."""
        outcome = found.change.landed
        if outcome is None:
            return landed.NOT_RECORDED
        return landed.in_own_branch(self.git, found.task_ids, outcome, is_their_repository=True)
