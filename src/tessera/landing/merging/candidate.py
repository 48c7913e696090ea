"""The `Candidate`: an agent's finished branch, as the steps that review and merge it see it.

An agent that was sent comments may only reply, and change nothing. That round then inherits the review, the
check and the approvals of the previous one, as a `Reply`.
"""

from __future__ import annotations

import dataclasses
import re
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.changes import acceptance
from tessera.changes.change import Cause, Change, Work
from tessera.changes.evidence import PROOF_KEY, TESTS_KEY, Compared, Evidence, evidence_in
from tessera.changes.lookups import find_change, latest_output
from tessera.changes.models import Round
from tessera.changes.reviews.verdicts import CHECKPOINT_KEY, Review, review_in
from tessera.changes.stored import INTENDED_FAILURE, REMOVES_FILES, Accepted, Checked, Record, Refused
from tessera.core.documents import lenient
from tessera.core.errors import NotFound
from tessera.core.purposes import Subject
from tessera.core.text.safe_text import shortened
from tessera.landing.dependencies import own_change
from tessera.landing.gates import findings
from tessera.landing.lifecycle import checkpoint, delivery, pull_request_state, team_tasks, workflow_steps
from tessera.landing.lifecycle.held_change import held
from tessera.landing.lifecycle.outcomes import NeedsApproval
from tessera.landing.lifecycle.work import title_of, work_in
from tessera.queue.models import Question, TaskView
from tessera.repository.git.repository import Repository
from tessera.repository.permissions.rules import ALLOW
from tessera.worker import Context, Failed

REDUNDANT_KEY: Final = "redundant"  # in the checkpoint
_REPLY_KEY: Final = "reply"
_INTENT: Final = re.compile(r"^[ *`]*INTENDED FAILURE[*`]*:[ *`]*(\S.*)", re.MULTILINE)


class Reply(Struct, frozen=True):
    """What a round keeps from the earlier ones, because its agent has changed nothing."""

    message: str  # of the commit
    approved: str | None = None  # the commit whose review still applies
    checked: Checked | None = None  # the pull request's last local check that passed
    allowed: tuple[Subject, ...] = ()  # the risks that a person has approved


@dataclass(frozen=True, eq=False)
class Candidate:
    """An agent's finished branch that is waiting to be merged."""

    task: TaskView  # the change's own task; for a workflow's landing, the call that produced the branch
    output: dict[str, Any]  # of the agent, in this round
    work: Work
    title: str
    context: Context
    change: Change
    change_id: str  # the id that the user knows the work by; in a workflow, that of the first call
    rounds: tuple[Round, ...]  # whose work lands with it, oldest first; the last is this one
    task_ids: tuple[str, ...]  # of the tasks that have worked on it, oldest first; the last is the leased one
    is_redundant: bool = False  # the target branch got the same changes in another way
    compared: Compared = Compared()  # noqa: RUF009 - it is immutable
    reply: Reply | None = None
    checked: Checked | None = None  # set once its merge has passed the check, if there is one, and the gates

    @property
    def is_unchanged(self) -> bool:
        """True if the task changed no files, and has no pull request to conclude.

        There is then no branch to merge. The task only has to be accepted, and ticked in its plan file.
        """
        is_empty = self.change.work is None or delivery.is_empty(self.output)
        return self.is_redundant or (is_empty and self.pull_request is None)

    @property
    def pull_request(self) -> Record | None:
        """The pull request that an earlier round has opened."""
        returned = self.change.returned
        return returned.pull_request if returned else None

    @property
    def answer(self) -> str:
        """The agent's final message."""
        return str(self.output.get("answer") or "")

    @property
    def intended_failure(self) -> str:
        """Why the work must fail the check, if the agent's report or a marked line of its answer says so."""
        return str(self.output.get(INTENDED_FAILURE) or " ".join(_INTENT.findall(self.answer))).strip()

    @property
    def is_withdrawn(self) -> bool:
        """True if its task has lost its lease, or the worker is stopping."""
        return self.context.lost or self.context.stopping

    @property
    def causes(self) -> tuple[str, ...]:
        """The reasons why this work was returned to its agent for changes, one per earlier round."""
        returned = self.change.returned
        return returned.causes if returned else ()

    def earlier_commits(self) -> set[str]:
        """Return the ids of the earlier versions of this work, and of its pull request."""
        commits = set[str | None]()
        for earlier in self.rounds[:-1]:
            if work := work_in(earlier.output):
                commits.add(work.commit)
            if state := pull_request_state.read(earlier.landing):
                commits.add(state.record.head)
        if returned := self.change.returned:
            commits |= {returned.commit, returned.pull_request.head if returned.pull_request else None}
        return set(filter(None, commits))

    def subtask_ids(self) -> list[str]:
        """Return the ids of the subtasks whose work lands with it: those of all of a workflow's calls."""
        if self.change.source is None:
            return []
        store = self.context.store
        calls = store.code_changes(task_ids=list(self.task_ids)).changes
        subtasks = (subtask for call in calls for subtask in delivery.subtasks(store, call.task))
        return [task_id for subtask in subtasks for task_id in subtask.task_ids]

    def all_questions(self) -> list[Question]:
        """Read the questions of all rounds and phases, oldest first."""
        questions: list[Question] = []
        for task_id in self.task_ids:
            with suppress(NotFound):
                questions += self.context.store.questions(task_id).questions
        return questions

    def saved_review(self) -> Review | None:
        """Read the review of the branch's commit. Return None if none has begun."""
        review = review_in(self.context.store.handover(self.context.lease.task_id).checkpoint)
        return review if review and review.commit == self.work.commit else None

    def evidence(self) -> Evidence:
        """Read what is known so far about this round's work."""
        return evidence_in(self.context.store.handover(self.context.lease.task_id).checkpoint)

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


def load(context: Context) -> Candidate:
    """Return the work of the change that the merge worker holds. Raise `Failed` if it is not stored."""
    store = context.store
    found = held(context)
    change = found.change
    source = find_change(store, change.source) if change.source else found
    output = latest_output(source) if source else {}
    if source is None or not output:
        raise Failed(f"nothing to merge: {change.source or change.change_id} has not submitted any work")
    rounds, task_ids = workflow_steps.history(store, found)
    change_id = workflow_steps.first_id(change)
    title = found.title.removeprefix(team_tasks.TITLE_PREFIX) if change.source else found.title
    return Candidate(
        source.task,
        output,
        change.work or Work(branch="", commit=""),
        title_of(title, source.task.brief) or change_id,
        context,
        change,
        change_id,
        tuple(rounds),
        tuple(task_ids),
        is_redundant=bool(checkpoint.read(context, REDUNDANT_KEY)),
    )


def acceptance_of(candidate: Candidate, what: str = "") -> Accepted | Refused | NeedsApproval:
    """Return the outcome for a candidate that changed nothing, or only `what`. A person may decide."""
    context = candidate.context
    output = candidate.output
    saved = candidate.rounds[-1].agent
    exit_decides = isinstance(saved, dict) and bool(saved.get("exit_decides"))
    has_diff = candidate.change.work is not None and not delivery.is_empty(output)
    if delivery.is_exempt(
        context.store, candidate.task, candidate.change, exit_decides=exit_decides, has_diff=has_diff
    ):
        return Accepted(None)  # no person had to accept it
    for question in team_tasks.own_questions(context, "acceptance"):
        if question.answer == acceptance.ACCEPT:
            return Accepted(question.answered_by or "the store's owner")
        if question.answer == acceptance.REFUSE:
            return Refused(
                output.get("branch") or "",
                f"it changed {'too little' if what else 'nothing'}, and a person has refused that",
            )
    task_id = candidate.change_id
    dropped = (each.text for each in candidate.compared.dropped)
    text = " ".join([*dropped, delivery.describe(candidate.title, output, what)])
    notice = f"needs acceptance: {shortened(candidate.title, 100)}: {acceptance.command_for(task_id)}"
    return NeedsApproval(text, "acceptance", {"task": task_id}, acceptance.ANSWER_SCHEMA, notice)


def with_reply(candidate: Candidate) -> Candidate:
    """Return `candidate`, with its `reply` and its earlier commit message if its agent has only replied."""
    returned = candidate.change.returned
    if candidate.is_unchanged or not returned or returned.cause not in (Cause.COMMENTS, Cause.PULL_REQUEST):
        return candidate
    reply = lenient.convert(candidate.context.handover.checkpoint, Reply, key=_REPLY_KEY)
    has_history = len(candidate.rounds) > 1
    if reply is None and has_history and candidate.compared.is_unchanged:
        reply = _inherit(candidate)
    if reply is None:
        return candidate
    return dataclasses.replace(candidate, reply=reply, work=replace(candidate.work, message=reply.message))


def risks_in(subject: Subject) -> Subject:
    """Return the subject of a request for approval, without the names that change in each round."""
    return {name: fact for name, fact in subject.items() if name not in ("branch", "commit")}


def _inherit(candidate: Candidate) -> Reply:
    """Copy the previous round's results to this one."""
    context = candidate.context
    work = candidate.work
    previous = candidate.rounds[-2]
    saved = previous.landing
    previous_work = work_in(previous.output) or work
    reply = lenient.convert(saved, Reply, key=_REPLY_KEY) or Reply(previous_work.message)
    for question in candidate.all_questions():
        is_allowed = question.purpose == "landing" and question.answer == ALLOW
        if is_allowed and previous.submitted_at and question.asked_at >= previous.submitted_at:
            reply = replace(reply, allowed=(*reply.allowed, risks_in(question.subject or {})))
    if state := pull_request_state.read(saved):
        reply = replace(reply, checked=state.checked)
    if review := review_in(saved):
        checkpoint.save(context, CHECKPOINT_KEY, replace(review, commit=work.commit, branch=work.branch))
        if review.approvers:
            reply = replace(reply, approved=reply.approved or review.commit)
    checkpoint.save(context, findings.VERDICT_KEY, findings.verdict_in(saved))
    known = evidence_in(saved)
    checkpoint.update(context, {TESTS_KEY: known.tests, PROOF_KEY: known.proof, _REPLY_KEY: reply})
    return reply
