"""Merge a task's branch by opening a pull request and following it until it is merged or closed.

Each time the merge task runs, it reads the pull request's state and performs the next missing step. A crash
or a lost response therefore neither repeats nor skips a step.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.swarm.blockers import Blocked, Kind
from tessera.swarm.forges.model import Comment, Forge, ForgeError, ForgeUnavailable, PullRequest
from tessera.swarm.git.repository import Repository
from tessera.swarm.landing.check import Checker
from tessera.swarm.landing.destinations import Destination
from tessera.swarm.landing.pipeline import Candidate, Stage
from tessera.swarm.lifecycle import delivery
from tessera.swarm.lifecycle.outcomes import Landed, Outcome, Postponed, Refused
from tessera.swarm.lifecycle.pull_request_state import Awaited
from tessera.swarm.pull_requests import activity, feedback, merging, publishing, reviewing, rounds, texts
from tessera.swarm.pull_requests.activity import Activity
from tessera.swarm.pull_requests.branch import Branches, describe_conflicts
from tessera.swarm.pull_requests.visit import Services, Visit
from tessera.swarm.review import approvals
from tessera.swarm.spec import WorkerSpec

CI_WAIT_US: Final = 600 * SECOND_US  # for the other jobs after one has failed, and for the first job
CI_START_US: Final = 30 * SECOND_US  # after this, the status says that no job has started


class PullRequestTarget:
    """Merges agents' branches through pull requests, as an alternative to the merge queue."""

    def __init__(
        self,
        spec: WorkerSpec,
        forge: Forge,
        repository: Repository,
        checker: Checker,
        destination: Destination,
        review: Stage,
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

    def _step(self, visit: Visit) -> Outcome:
        pull_request = _find(visit)
        if delivery.is_empty(visit.candidate.output) and not visit.state.is_pushed:
            return _ended(visit, pull_request) or publishing.withdraw(visit)
        if outcome := _ended(visit, pull_request) or reviewing.hold(visit, self._review, pull_request):
            return outcome
        if pull_request is not None and approvals.of(visit.candidate):  # the review may have taken long
            pull_request = _find(visit)
            if outcome := _ended(visit, pull_request):
                return outcome
        if not visit.state.is_pushed:
            if (outcome := publishing.push(visit)) is not None:
                return outcome
            if pull_request is not None:  # it may have been merged or closed meanwhile
                return self._step(visit)
        pull_request = publishing.describe(visit, pull_request)
        return self._react(visit, pull_request)

    def _react(self, visit: Visit, pull_request: PullRequest) -> Outcome:
        state, repository, head = visit.state, self._services.repository, pull_request.head
        if pull_request.into != repository.target:
            advice = f"Change its base back to {repository.target}, or close it."
            problem = f"the base branch of {pull_request.url} was changed to {pull_request.into}"
            raise Blocked(Kind.REMOTE, f"{problem}. {advice}")
        is_known = head == state.record.head and repository.clone.import_commit(head)
        if not is_known and visit.branches.fetch(pull_request.branch) != head:
            state.waiting_for = Awaited.CI  # the forge has not noticed the latest push yet
            return Postponed(activity.pause_seconds(visit.now_us - state.head_at, 1.0))
        state.is_shown, state.is_unchanged = True, state.is_unchanged and head == state.record.head
        visit.set_head(head)
        seen = activity.read(visit.forge, pull_request)
        if seen.fingerprint != state.fingerprint:
            state.fingerprint, state.changed_at, state.refusals = seen.fingerprint, visit.now_us, 0
        visit.state.handle(*_cancellations(visit, seen.comments))
        state.tip = visit.branches.tip()
        conflicts = visit.branches.conflicts(head, state.tip)
        state.has_conflict = bool(conflicts)
        problems = {rounds.CONFLICT: describe_conflicts(repository.target, conflicts)} if conflicts else {}
        current = rounds.Round(visit, seen)
        state.failed_at = (state.failed_at or visit.now_us) if seen.checks_in("failed") else 0
        if state.failed_at:
            is_early = visit.now_us < state.failed_at + CI_WAIT_US and not (problems or current.requests)
            if is_early and seen.checks_in("pending") and state.question_id is None:
                return visit.wait(Awaited.CI, state.failed_at + CI_WAIT_US)
            problems[rounds.CI] = ""
        if (outcome := current.decide(problems)) is not None:
            return outcome
        outcome = self._advance(visit, seen, current)
        if state.waiting_for is not Awaited.ANSWER and isinstance(outcome, Postponed | Landed):
            current.withdraw_question()
        return outcome

    def _advance(self, visit: Visit, seen: Activity, current: rounds.Round) -> Outcome:
        """Merge the pull request if CI and reviews allow it, and otherwise wait.

        The caller has already dealt with all feedback. If `merge` is off under `[forge.pull_requests]`, wait
        for a person to merge.
        """
        state, rules, pull_request = visit.state, self._services.rules, seen.pull_request
        if seen.checks_in("pending"):
            return visit.wait(Awaited.CI)
        if rules.ci and not seen.checks:
            limit_us = state.head_at + (CI_START_US if rules.merge else CI_WAIT_US)
            if visit.now_us < limit_us:
                return visit.wait(Awaited.CI, limit_us)
            if rules.merge:
                return visit.wait(Awaited.CI_START)
        verdicts = {review.verdict for review in feedback.verdicts(visit.forge, seen.reviews)}
        if pull_request.is_draft or "changes_requested" in verdicts:
            return visit.wait(Awaited.REVIEW)
        is_approved = feedback.approvals(visit.forge, seen.reviews, pull_request.head)
        awaited = Awaited.MERGE if is_approved else Awaited.REVIEW
        if not rules.merge:
            return visit.wait(awaited)
        registered_at_us = state.head_at + int(self._services.settings.poll_seconds * SECOND_US)
        if rules.ci and visit.now_us < registered_at_us:  # a fast job can end before a slow one is listed
            return visit.wait(Awaited.CI, registered_at_us)
        result = self._merger.merge(visit, pull_request, awaited)
        if isinstance(result, str):
            return current.decide({rounds.CHECK: result}) or Postponed()
        if result is not None:
            return result
        merged = visit.forge.pull_request(pull_request.number)
        return merging.conclude(visit, merged) if merged.state == "merged" else Postponed(1)


def _ended(visit: Visit, pull_request: PullRequest | None) -> Outcome | None:
    """Return the final outcome if `pull_request` was merged or closed, and otherwise None."""
    if pull_request is not None and pull_request.state == "merged":
        return merging.conclude(visit, pull_request)
    if pull_request is not None and pull_request.state == "closed":
        return Refused(
            visit.candidate.work.branch, f"a person has closed {pull_request.url} without merging it"
        )
    return None


def _find(visit: Visit) -> PullRequest | None:
    """Return the task's pull request, or None if it has none yet.

    As a side effect, reopen the pull request if Tessera closed it for a cancelled task that has since been
    retried.
    """
    forge, record, lease = visit.forge, visit.state.record, visit.context.lease
    if record.number is not None:
        pull_request = forge.pull_request(record.number)
    elif visit.is_first and visit.context.store.task(lease.task_id).requeued_from is None:
        return None  # the checkpoint is written before the first push
    elif found := forge.find_pull_request(record.branch, visit.services.repository.target):
        visit.state.update(number=found.number, url=found.url)
        pull_request = found
    else:
        return None
    if pull_request.state == "closed" and (
        keys := _cancellations(visit, forge.comments(pull_request.number))
    ):
        forge.reopen_pull_request(pull_request.number)
        visit.state.handle(*keys)
        return msgspec.structs.replace(pull_request, state="open")
    return pull_request


def _cancellations(visit: Visit, comments: list[Comment]) -> list[str]:
    """Return ids, such as "c123", of Tessera's "task cancelled" comments that are not yet handled.

    Tessera posts this comment when it closes a cancelled task's pull request. If the task is retried, the
    comment shows that no person closed the pull request, so it is safe to reopen.
    """
    keys = (f"c{comment.id}" for comment in texts.own_comments(visit.forge, comments, texts.CANCELLED))
    return [key for key in keys if key not in visit.handled]
