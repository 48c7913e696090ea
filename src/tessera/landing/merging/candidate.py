"""The branch that the stages of a landing examine and merge."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from msgspec import Struct

from tessera.changes.reviews.verdicts import Review, review_in
from tessera.changes.stored import REMOVES_FILES, Checked
from tessera.core.purposes import Subject
from tessera.landing.dependencies import own_change
from tessera.landing.lifecycle import delivery, tasks
from tessera.landing.lifecycle.pull_request_state import inherited
from tessera.landing.lifecycle.work import Cause, Work, split_brief
from tessera.queue.models import TaskView
from tessera.repository.git.repository import Repository
from tessera.worker import Context


class Reply(Struct, frozen=True):
    """What a round keeps from the earlier ones, because its agent has changed nothing."""

    message: str  # of the commit
    approved: str | None = None  # the commit whose review still applies
    checked: Checked | None = None  # the pull request's last local check that passed
    allowed: tuple[Subject, ...] = ()  # the risks that a person has approved


@dataclass(frozen=True, eq=False)
class Candidate:
    """An agent's finished branch that is waiting to be merged."""

    task: TaskView  # the task that produced the branch
    output: dict[str, Any]  # that task's output
    work: Work
    title: str
    context: Context  # of the landing task
    is_redundant: bool = False  # the target branch got the same changes in another way
    reply: Reply | None = None
    checked: Checked | None = None  # set once its merge has passed the check, if there is one, and the gates

    @property
    def is_unchanged(self) -> bool:
        """True if the task changed no files, and has no pull request to conclude.

        There is then no branch to merge. The task only has to be accepted, and ticked in its plan file.
        """
        is_empty = delivery.is_empty(self.output) and inherited(self.task) is None
        return is_empty or self.is_redundant or tasks.UNCHANGED in self.context.lease.brief

    @property
    def causes(self) -> tuple[str, ...]:
        """The reasons why this work was returned to its agent for changes, one per earlier round."""
        returned = split_brief(self.task.brief)[1]
        if returned is None:
            return ()
        return (Cause.MERGE_QUEUE,) * (returned.times - len(returned.causes)) + returned.causes

    def saved_review(self) -> Review | None:
        """Read the review of the branch's commit. Return None if none has begun."""
        review = review_in(self.context.store.handover(self.context.lease.task_id).checkpoint)
        return review if review and review.commit == self.work.commit else None

    def awaits_approval(self) -> bool:
        """Return True if the review has begun, and has not ended in an approval."""
        review = self.saved_review()
        return review is not None and not review.approvers

    def removed_files(self, repository: Repository, before: str, after: str) -> list[str]:
        """Return the paths that its merge changes, if the agent has deleted files and untracked none."""
        return repository.clone.git.changed_files(before, after) if self.output.get(REMOVES_FILES) else []

    def excluded_commits(self, repository: Repository, tip: str) -> list[str]:
        """Return the branch's commits whose changes must not be applied to the target's `tip`."""
        return own_change.excluded_commits(self.context.store, repository, self.task, self.work, tip)
