"""Ask git which branch a change is merged into, and whether its commits are still there.

A *change* is a task for a coding agent. It *lands* when its work is merged, which can happen once in each
*round* of work. The repository is that of the *lead*, the agent that the user talks to.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from tessera.changes.calls import Change
from tessera.changes.chains import Chain
from tessera.changes.git_history import landed, reflog
from tessera.changes.git_history.reader import HEADS, Unreadable, reader_of
from tessera.changes.stored import Landed
from tessera.models import TaskView


class Branches:
    """The branches of the repository that contains `directory`. The methods block."""

    def __init__(self, directory: str) -> None:
        self.git = reader_of(Path(directory))

    def target_of(self, change: Change | None) -> str | None:
        """Return the current name of the branch in which a change lands."""
        if change is None or self.git is None:
            return change.target if change else None
        return reflog.current_name(self.git, change.target, change.last_rename)

    def is_gone(self, change: Change) -> bool:
        """Return True if a change's branch is deleted, or if no worktree has the files that it continues."""
        ref = f"{HEADS}{self.target_of(change)}"
        with suppress(Unreadable):
            if self.git and change.is_uncommitted:
                return not self.git.run("for-each-ref", "--format=%(worktreepath)", ref).strip()
            return self.git is not None and ref not in self.git.refs(ref)
        return False

    def is_checked_out(self, change: Change) -> bool:
        """Return True if the lead's checkout is on the branch in which a change lands."""
        with suppress(Unreadable):
            return self.git is not None and self.git.head()[1] == self.target_of(change)
        return False

    def verdicts(self, chain: Chain[TaskView]) -> dict[Landed, landed.Verdict]:
        """Look for the commit of each round of a task that has landed, oldest first."""
        task_ids = [task.task_id for task in chain.tasks]
        rounds = {(merged.outcome.landed, *task_ids): merged.outcome for merged in chain.landed_rounds}
        by_ids = landed.in_own_branches(self.git, rounds, is_their_repository=True)
        return {outcome: by_ids.get(ids, landed.Verdict(outcome.landed)) for ids, outcome in rounds.items()}
