"""The `Candidate`: an agent's finished branch, as the steps that review and merge it see it.

The task that runs those steps is the *landing*. If it sends the work back, the agent gets another *round*,
and a new landing follows. An agent that was sent comments may only reply, and change nothing. The new landing
then inherits the review, the check and the approvals of the previous one, as a `Reply`.
"""

from __future__ import annotations

import dataclasses
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.changes.names import Cause
from tessera.changes.reviews.verdicts import CHECKPOINT_KEY, Review, review_in
from tessera.changes.stored import REMOVES_FILES, Checked
from tessera.core.documents import lenient
from tessera.core.errors import NotFound
from tessera.core.purposes import Subject
from tessera.landing.dependencies import own_change
from tessera.landing.gates import findings
from tessera.landing.lifecycle import checkpoint, delivery, pull_request_state, team_tasks
from tessera.landing.lifecycle.pull_request_state import inherited
from tessera.landing.lifecycle.work import Work, returned_in, stored_output, work_in
from tessera.queue.models import TaskView
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.permissions.rules import ALLOW
from tessera.worker import Context

_REPLY_KEY: Final = "reply"  # in the landing's checkpoint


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
        return is_empty or self.is_redundant or team_tasks.UNCHANGED in self.context.lease.brief

    @property
    def answer(self) -> str:
        """The agent's final message."""
        return str(self.output.get("answer") or "")

    @property
    def is_withdrawn(self) -> bool:
        """True if its merge task has lost its lease, or the worker is stopping."""
        return self.context.lost or self.context.stopping

    @property
    def causes(self) -> tuple[str, ...]:
        """The reasons why this work was returned to its agent for changes, one per earlier round."""
        returned = returned_in(self.task.brief)
        if returned is None:
            return ()
        # Earlier releases counted the rounds without recording their causes.
        return (Cause.MERGE_QUEUE,) * (returned.times - len(returned.causes)) + returned.causes

    def saved_review(self) -> Review | None:
        """Read the review of the branch's commit. Return None if none has begun."""
        review = review_in(self.context.store.handover(self.context.lease.task_id).checkpoint)
        return review if review and review.commit == self.work.commit else None

    def approvers(self) -> tuple[str, ...]:
        """Return the names of those who have approved this very commit: first an agent, then a person."""
        review = self.saved_review()
        return review.approvers if review else ()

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


def with_reply(repository: Repository, candidate: Candidate) -> Candidate:
    """Return `candidate`, with its `reply` and its earlier commit message if its agent has only replied."""
    returned = returned_in(candidate.task.brief)
    if candidate.is_unchanged or not returned or returned.cause not in (Cause.COMMENTS, Cause.PULL_REQUEST):
        return candidate
    reply = lenient.convert(candidate.context.handover.checkpoint, Reply, key=_REPLY_KEY)
    if reply is None and _adds_nothing(repository, candidate.work, returned.commit):
        with suppress(NotFound):  # retention has removed the earlier round
            reply = _inherit(candidate)
    if reply is None:
        return candidate
    return dataclasses.replace(candidate, reply=reply, work=replace(candidate.work, message=reply.message))


def risks_in(subject: Subject) -> Subject:
    """Return the subject of a request for approval, without the names that change in each round."""
    return {name: fact for name, fact in subject.items() if name not in ("branch", "commit")}


def _adds_nothing(repository: Repository, work: Work, given: str) -> bool:
    """Return True if `work` has exactly the files of the commit `given`, merged with the target."""
    git = repository.clone.git
    if not (work.base and repository.obtain(work.commit) and repository.obtain(given)):
        return False
    if git.is_ancestor(work.base, given):
        return git.tree(given) == git.tree(work.commit)
    with suppress(GitError):  # a conflict, or git older than 2.38
        return git.text("merge-tree", "--write-tree", work.base, given) == git.tree(work.commit)
    return False


def _inherit(candidate: Candidate) -> Reply:
    """Copy the previous landing's results to this one."""
    context = candidate.context
    store = context.store
    work = candidate.work
    previous_task = store.task(team_tasks.attempts_of(candidate.task)[-2], follow=True)
    previous_landing = store.task(team_tasks.landing_id(previous_task.task_id), follow=True)
    handover = store.handover(previous_landing.task_id)
    saved = handover.checkpoint
    previous_work = work_in(stored_output(store, previous_task.task_id)) or work
    reply = lenient.convert(saved, Reply, key=_REPLY_KEY) or Reply(previous_work.message)
    for question in handover.questions:
        if (question.task_id, question.purpose, question.answer) == (
            previous_landing.task_id,
            "landing",
            ALLOW,
        ):
            reply = replace(reply, allowed=(*reply.allowed, risks_in(question.subject or {})))
    if state := pull_request_state.read(saved):
        reply = replace(reply, checked=state.checked)
    if review := review_in(saved):
        checkpoint.save(context, CHECKPOINT_KEY, replace(review, commit=work.commit, branch=work.branch))
        if review.approvers:
            reply = replace(reply, approved=reply.approved or review.commit)
    checkpoint.save(context, findings.VERDICT_KEY, findings.verdict_in(saved))
    checkpoint.save(context, _REPLY_KEY, reply)
    return reply
