"""Merge a task's branch by opening a pull request and following it until it is merged or closed.

Each time the merge worker claims the change, it observes the forge and performs the action that `reconcile`
chooses. A crash or a lost response therefore neither repeats nor skips a step.

One such claim is a `Visit`. The *forge* is the hosting service, such as GitHub, and the `Candidate` is the
agent's finished branch.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from tessera.changes.lookups import predecessors
from tessera.changes.problems import Kind
from tessera.changes.stored import Awaited, Landed, Refused
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.landing.lifecycle import delivery, origin, team_tasks
from tessera.landing.lifecycle.held_change import held
from tessera.landing.lifecycle.outcomes import NeedsApproval, NeedsChanges, Outcome, Postponed
from tessera.landing.merging.approvals import hold_for_acceptance
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.destinations import Destination
from tessera.landing.merging.pipeline import QUESTION_CHARS_MAX, Stage
from tessera.landing.merging.proof import Prover
from tessera.landing.pull_requests import activity, merging, publishing, rounds, stopped, texts
from tessera.landing.pull_requests.branch import Branches, describe_conflicts
from tessera.landing.pull_requests.ci import Problem
from tessera.landing.pull_requests.reconcile import Action, Do, Situation, next_action
from tessera.landing.pull_requests.visit import IssueComments, Services, Visit
from tessera.repository.blockers import NEEDS_ANSWER, Blocked
from tessera.repository.checks.checker import Checker
from tessera.repository.forges.model import (
    Comment,
    Forge,
    ForgeError,
    ForgeNotFound,
    ForgeUnavailable,
    PullRequest,
)
from tessera.repository.git.repository import Repository
from tessera.repository.worker_spec import WorkerSpec


class PullRequestTarget:
    """Merges agents' branches through pull requests, as an alternative to the merge queue."""

    def __init__(
        self,
        spec: WorkerSpec,
        forge: Forge,
        repository: Repository,
        checker: Checker,
        destination: Destination,
        prover: Prover,
        review: Stage,
        issue_comments: IssueComments,
        say: Callable[[str], object],
        runtime: Runtime,
    ) -> None:
        assert spec.forge is not None
        assert spec.forge.pull_requests is not None
        self._services = Services(
            repository,
            Branches(repository, checker, say, runtime),
            forge,
            spec.forge,
            spec.forge.pull_requests,
            say,
            issue_comments,
            spec.drains,
            prover,
        )
        self._destination = destination
        self._review = review
        self._merger = merging.Merger()
        self._is_unavailable = False

    def land(self, candidate: Candidate) -> Outcome:
        """Take the next steps toward merging `candidate` through a pull request, and return the outcome.

        The steps are to review the work, push it, open the pull request, respond to feedback, and merge.
        """
        visit = Visit(self._services, candidate)
        try:
            outcome = self._step(visit)
        except ForgeUnavailable as error:
            if not self._is_unavailable:
                self._services.say(f"waiting for the forge: {error}")
            self._is_unavailable = True
            visit.state.waiting_for = Awaited.FORGE
            visit.state.detail = ""
            visit.save()
            return Postponed(error.retry_seconds)
        except (Blocked, ForgeError) as error:
            visit.state.waiting_for = None
            visit.save()
            if isinstance(error, Blocked):
                raise
            raise Blocked(Kind.REMOTE, str(error), self._services.settings.poll_seconds) from error
        self._is_unavailable = False
        if not isinstance(outcome, Postponed) or not outcome.seconds:
            visit.state.waiting_for = None
        visit.save()
        if isinstance(outcome, Landed):
            self._destination.sync_checkout()
        return outcome

    def fails_early(
        self, candidate: Candidate, is_cancelled: Callable[[], bool], is_too_late: Callable[[], bool]
    ) -> bool:
        """Check a branch during its review. Return False, because its review continues in any case."""
        if not is_too_late():
            self._services.branches.check_in_advance(candidate, is_cancelled)
        return False

    def _step(self, visit: Visit) -> Outcome:
        situation = _observe(visit)
        action = next_action(situation)
        if action.do is not Do.PUBLISH:
            return self._perform(visit, situation, action)
        if delivery.is_empty(visit.candidate.output) and not visit.state.is_pushed:
            return self._services.prover.hold_on_target(visit.candidate) or publishing.withdraw(visit)
        is_unpublished = situation.pull_request is None and visit.state.record.head is None
        if is_unpublished and (unread := self._services.issue_comments.hold_early(visit.candidate)):
            return unread
        if outcome := _hold_for_review(visit, self._review, situation.pull_request):
            return outcome
        if not visit.state.is_pushed and (
            hold := hold_for_acceptance(self._services.repository, visit.candidate)
        ):
            return publishing.close(visit, hold) if isinstance(hold, Refused) else hold
        if visit.candidate.approvers():  # the review may have taken long
            situation = _observe(visit)
            action = next_action(situation)
            if action.do is not Do.PUBLISH:
                return self._perform(visit, situation, action)
        if not visit.state.is_pushed:
            # The check may have taken long too.
            return publishing.push(visit) or self._step(visit)
        return self._follow(
            visit, replace(situation, pull_request=publishing.describe(visit, situation.pull_request))
        )

    def _follow(self, visit: Visit, situation: Situation) -> Outcome:
        """Respond to the CI results and the feedback on a pull request that has the agent's work."""
        assert situation.pull_request is not None
        state = visit.state
        pull_request = situation.pull_request
        head = situation.pull_request.head
        is_known = head == state.record.head and self._services.repository.clone.import_commit(head)
        if not is_known and visit.branches.fetch(pull_request.branch) != head:
            state.waiting_for = Awaited.CI  # the forge has not noticed the latest push yet
            state.detail = ""
            return Postponed(activity.pause_seconds(visit.now_us - state.head_at, 1.0))
        state.is_unchanged = state.is_unchanged and head == state.record.head
        observed = visit.read(pull_request)
        if not state.is_shown:
            publishing.report_round(visit, observed)
        state.is_shown = True
        visit.set_head(head)
        state.handle(*_cancellations(visit, observed.comments))
        state.tip = visit.branches.tip()
        visit.branches.require_current_history(pull_request.branch, head, state.tip)
        conflicts = visit.branches.conflicts(head, state.tip)
        if isinstance(conflicts, str):  # a merge commit that has resolved conflicts in a changelog
            if visit.branches.push(conflicts, pull_request.branch, head):
                visit.set_head(conflicts)
            return Postponed()
        state.has_conflict = bool(conflicts)
        details = describe_conflicts(situation.target, conflicts)
        problems = [Problem(text=rounds.CONFLICT, kind=rounds.CONFLICT, details=details)] if conflicts else []
        feedback = rounds.Round(visit, observed)
        action = next_action(replace(situation, progress=feedback.progress(problems)))
        if action.do is Do.MERGE:
            result = self._merger.merge(visit, observed, action)
            if not isinstance(result, str):
                feedback.withdraw_question()
                return result
            problems.append(Problem(text=rounds.CHECK, kind=rounds.CHECK, details=result))
            action = next_action(replace(situation, progress=feedback.progress(problems)))
        if action.do in (Do.SEND_BACK, Do.ASK):
            merging.leave_queue(visit, observed)
        if action.do is Do.SEND_BACK:
            return feedback.send_back(action.problems)
        if action.do is Do.ASK:
            return feedback.ask(action.problems)
        feedback.withdraw_question()
        if action.do is Do.UPDATE:
            return rounds.merge_repaired_target(visit, observed.pull_request)
        return self._perform(visit, situation, action)

    def _perform(self, visit: Visit, situation: Situation, action: Action) -> Outcome:
        """Perform an action that does not depend on feedback."""
        pull_request = situation.pull_request
        branch = visit.candidate.work.branch
        match action.do:
            case Do.RECORD_MERGE if pull_request:
                return merging.conclude(visit, pull_request)
            case Do.REOPEN if pull_request:
                visit.forge.reopen_pull_request(pull_request.number)
                visit.state.handle(*_cancellations(visit, visit.forge.comments(pull_request.number)))
                return self._step(visit)
            case Do.CLOSE:
                return publishing.close(
                    visit, Refused(branch, action.text), f"Closed, because {action.text}."
                )
            case Do.END:
                return Refused(branch, action.text)
            case Do.BLOCK:
                raise Blocked(Kind.REMOTE, action.text)
        until_us = None if action.within_us is None else visit.now_us + action.within_us
        return visit.wait(action.awaited, until_us, action.text)


def _observe(visit: Visit) -> Situation:
    """Read the state of the task's issue and pull request."""
    task = visit.candidate.task
    pull_request = _find(visit)
    is_from_issue = origin.origin_in(task.brief) is not None
    return Situation(
        task="running",
        target=visit.services.repository.target,
        pull_request=pull_request,
        replaced_by=origin.replacement_of(visit.context.store, task.task_id) if is_from_issue else None,
        is_issue_withdrawn=_is_issue_withdrawn(visit),
        was_closed_for_cancellation=_was_closed_for_cancellation(visit, pull_request),
    )


def _was_closed_for_cancellation(visit: Visit, pull_request: PullRequest | None) -> bool:
    """Return True if Tessera has closed the pull request, and it has not been reopened since."""
    if pull_request is None or pull_request.state != "closed":
        return False
    keys = _cancellations(visit, visit.forge.comments(pull_request.number))
    return bool(keys) and not stopped.resumed_from(visit.context.store, visit.candidate.task_ids, keys[-1])


def _is_issue_withdrawn(visit: Visit) -> bool:
    """Return True if the task's issue is closed or lacks the label, unless a person has overruled that."""
    task = visit.candidate.task
    settings = visit.services.settings.issues
    if settings is None or (source := origin.origin_in(task.brief)) is None:
        return False
    with suppress(ForgeNotFound):
        if origin.is_wanted(visit.forge.issue(source.number), settings.label):
            return False
    store = visit.context.store
    found = held(visit.context)
    changes = [*predecessors(store, found), found]
    return not origin.withdrawn_at(store, (task_id for each in changes for task_id in each.task_ids))


def _find(visit: Visit) -> PullRequest | None:
    """Return the task's pull request, or None if it has none yet."""
    forge = visit.forge
    record = visit.state.record
    if record.number is not None:
        return forge.pull_request(record.number)
    if visit.is_first and held(visit.context).task.requeued_from is None:
        return None  # the checkpoint is written before the first push
    if pull_request := forge.find_pull_request(record.branch, visit.services.repository.target):
        visit.state.update(number=pull_request.number, url=pull_request.url)
    return pull_request


def _cancellations(visit: Visit, comments: list[Comment]) -> list[str]:
    """Return ids, such as "c123", of Tessera's "task cancelled" comments that are not yet handled.

    Tessera posts this comment when it closes a cancelled task's pull request. If the task is retried, the
    comment shows that no person closed the pull request, so it is safe to reopen.
    """
    keys = (f"c{comment.id}" for comment in texts.own_comments(visit.forge, comments, texts.CANCELLED))
    return [key for key in keys if key not in visit.handled]


def _hold_for_review(visit: Visit, review: Stage, pull_request: PullRequest | None) -> Outcome | None:
    """Hold back a pull request until its proof holds, and it has the approvals that `[review]` requires.

    Return None if it has them all. Otherwise return `Postponed` or `NeedsApproval` while a review is pending,
    `NeedsChanges` if changes are needed, or `Refused` if the work was rejected.

    The required approvals are re-evaluated on each visit, because the settings can change
    while a pull request is open. Verdicts are saved, so a reviewer is not asked twice.
    """
    state = visit.state
    outcome = visit.services.prover(visit.candidate) or review(visit.candidate)
    if isinstance(outcome, Refused):
        return publishing.close(visit, outcome)
    if isinstance(outcome, NeedsChanges) and state.is_pushed:
        _read_head(visit)
        return msgspec.structs.replace(
            outcome, commit=state.record.head, pull_request=visit.record_for_agent()
        )
    if pull_request is None or not isinstance(outcome, NeedsApproval | Postponed):
        return outcome
    # A task that stopped for an answer would not notice a merge or a close, so this one keeps polling.
    _read_head(visit)
    visit.read(pull_request)
    if isinstance(outcome, Postponed):
        state.question_id = None
        return visit.wait(Awaited.REVIEW, visit.now_us + int(outcome.seconds * SECOND_US))
    state.question_id = _ask_once(visit, outcome)
    return visit.wait(Awaited.ANSWER)


def _read_head(visit: Visit) -> None:
    state = visit.state
    head = visit.branches.fetch(state.record.branch)
    if head is not None:
        state.is_unchanged = state.is_unchanged and head == state.record.head
        visit.set_head(head)


def _ask_once(visit: Visit, needs: NeedsApproval) -> str:
    """Ask for a review or a decision, unless that question is already open. Return its id."""
    context = visit.context
    for asked in team_tasks.own_questions(context, needs.purpose):
        if asked.subject == needs.subject and asked.answered_at is None:
            return asked.question_id
    asked = context.ask(
        needs.question[:QUESTION_CHARS_MAX],
        answer_schema=needs.answer_schema,
        purpose=needs.purpose,
        subject=needs.subject,
    )
    visit.services.say(needs.notice or f"{NEEDS_ANSWER}: {visit.candidate.title}: {needs.question}")
    return asked.question_id
