"""The review stage: first the reviewer agent decides, then a person.

The stage gets a `Candidate`, an agent's finished branch, before the merge queue does. It runs again after the
*check* (the project's test command) if a person has yet to decide, and `candidate.checked` is then set. The
check also runs while the agent reviews. If it finds that the work must go back, because it fails or its new
tests show nothing, the agent is stopped until the merge queue has decided.

Each round stores its own review: the diff, the agent's verdict and the approvers. A person gives a verdict by
answering a question of that round. No approval carries over to the next round, unless the agent has only
replied to a comment (see `candidate.with_reply`).

Why: docs/decisions/coding-agents.md#a-review-is-a-question-about-one-commit
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import copy_context
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from tessera.changes.change import Cause
from tessera.changes.reviews import questions
from tessera.changes.reviews.diffs import Diff
from tessera.changes.reviews.display import one_line, revealed
from tessera.changes.reviews.verdicts import (
    APPROVE,
    CHECKPOINT_KEY,
    REJECT,
    REQUEST_CHANGES,
    AwaitsAgent,
    AwaitsCheck,
    Comment,
    Person,
    Review,
    Verdict,
)
from tessera.changes.stored import Checked, Refused
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_items
from tessera.core.runtime import Runtime
from tessera.core.text.safe_text import shortened
from tessera.landing.lifecycle import checkpoint, held_change
from tessera.landing.lifecycle.outcomes import NeedsApproval, NeedsChanges, Outcome, Postponed, needs_review
from tessera.landing.lifecycle.work import cut, fitted
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.destinations import Destination
from tessera.landing.review import preview, unchecked
from tessera.landing.review.decision import Next, Situation, decide
from tessera.landing.review.preview import GaveUp, Limited, Reviewer, ReviewFailed
from tessera.repository import blockers, transcript
from tessera.repository.blockers import Blocked
from tessera.repository.git import provenance
from tessera.repository.worker_spec import WorkerSpec
from tessera.repository.workspace.workspaces import Workspaces
from tessera.worker import Context

SLOT_POLL_SECONDS: Final = 0.2
FAILURES_MAX: Final = 3  # of the reviewer agent on one commit; then a person decides
RETRY_SECONDS: Final = 10.0  # after each such failure
ESCALATION_BYTES_MAX: Final = 600
CHECK_BYTES_MAX: Final = 800
APPROVAL_BYTES_MAX: Final = 2_000  # of a person's comments
COMMAND_CHARS_MAX: Final = 100
# The arguments are a branch, `is_cancelled` and `is_too_late`. The result is True if the work must go back.
Check = Callable[[Candidate, Callable[[], bool], Callable[[], bool]], bool]
QUOTED_LINES: Final = 3  # the commented line and those before it
QUOTED_CHARS_MAX: Final = 300  # of one line


class _Session(NamedTuple):
    """What the reviewer agents examine, and the check that runs meanwhile."""

    preview: preview.Preview
    early: EarlyCheck


class ReviewStage:
    """A pre-merge step that requires the approvals set under `[review]` in `swarm.toml`."""

    def __init__(
        self,
        spec: WorkerSpec,
        reviewers: Sequence[Reviewer],
        workspaces: Workspaces,
        destination: Destination,
        say: Callable[[str], object],
        runtime: Runtime,
        check: Check,
    ) -> None:
        """Create the stage. The first of the `reviewers` that can run is used."""
        self._settings = spec.review
        self._check = check
        self._lacks_check = unchecked.is_missing(spec.landing, spec.forge)
        self._workspaces = workspaces
        self._git = workspaces.repository.clone.git
        self._destination = destination
        self._say = say
        self._runtime = runtime
        self._slots = threading.Semaphore(spec.review.count)
        self._checking_limits = threading.Lock()
        self._fetching = threading.Lock()
        self._reviewers = reviewers

    def __call__(self, candidate: Candidate) -> Outcome | None:
        """Get the branch `candidate` reviewed. Return None if it is approved, merged or due for its check.

        Otherwise return the outcome that stops the merge, such as `NeedsChanges` or `NeedsApproval`. Raise
        `Blocked` if the review cannot run, for example because the reviewer agent does not start.
        """
        review = candidate.saved_review()
        if review and candidate.checked:
            if self._was_stopped(review):
                _save(candidate.context, replace(review, phase=AwaitsAgent(review.failures)))
                return Postponed()  # the merge queue must not wait for the agent
            return self._decide(candidate, replace(review, check=_result_text(candidate.checked)))
        early = EarlyCheck(self._check, candidate)
        outcome: Outcome | None = Postponed()
        try:
            outcome = self._before_queue(candidate, review, early)
        except CheckFailed:
            self._say(f"the review was stopped, because the check found a problem: {candidate.title}")
            stopped = candidate.saved_review()
            assert stopped is not None
            _save(candidate.context, replace(stopped, phase=AwaitsCheck(stopped.failures)))
            outcome = None
        finally:
            early.close(is_needed=outcome is None)
        return outcome

    def _before_queue(self, candidate: Candidate, review: Review | None, early: EarlyCheck) -> Outcome | None:
        """Get the review as far as it can go before the merge queue runs the check."""
        work = candidate.work
        onto = self._target()
        if provenance.landed_as(self._git, work.commit, onto, *work.bases):
            answer = review and _answer(candidate.context, review)
            if answer and answer[0].decision != APPROVE:
                self._say(
                    f"warning: {candidate.title}: the verdict came too late, because the work has landed"
                )
            return None
        if review is not None and (objection := self._objection(candidate, review)):
            return objection
        if review and review.lacks_check and not (self._lacks_check or _answer(candidate.context, review)):
            review = replace(review, phase=AwaitsAgent(), person=Person.NOT_ASKED)
            if not (self._settings.person or self._reviewers or review.reviewer):
                checkpoint.save(candidate.context, CHECKPOINT_KEY, None)
                return None
            _save(candidate.context, review)
        if review and self._was_stopped(review) and not self._workspaces.repository.uses_pull_requests:
            return None
        if review is None or self._needs_agent(review) or not self._git.is_ancestor(review.onto, onto):
            prepared = self._prepare(candidate, review, early)
            if not isinstance(prepared, Review):
                return prepared
            review = prepared
        return self._decide(candidate, review)

    def _target(self) -> str:
        """Return the current commit of the target branch, against which the review's diff is made."""
        with self._fetching:
            base = self._destination.base()
        return base.tip if base.tip and self._workspaces.repository.uses_pull_requests else base.commit

    def _needs_agent(self, review: Review) -> bool:
        return bool(self._reviewers) and not (review.verdict or review.escalation)

    def _was_stopped(self, review: Review) -> bool:
        """Return True if the reviewer agent was stopped, because the check found a problem."""
        return isinstance(review.phase, AwaitsCheck) and self._needs_agent(review)

    def _prepare(self, candidate: Candidate, saved: Review | None, early: EarlyCheck) -> Review | Outcome:
        """Save the branch's diff for review, and run the reviewer agent if its verdict is still needed."""
        context = candidate.context
        with self._slot(context):
            if (saved is None or self._needs_agent(saved)) and (seconds := self._delay(candidate)):
                return Postponed(seconds)
            with preview.merged(
                self._workspaces, candidate, self._target(), self._say, self._runtime
            ) as trial:
                if not isinstance(trial, preview.Preview):
                    return trial
                review = _continued(saved, trial.review) if saved else trial.review
                if review.approvers and self._needs_agent(review):  # the settings have gained the agent
                    # A person's answer still counts.
                    review = replace(review, phase=AwaitsAgent(), person=Person.NOT_ASKED)
                _save(context, review)
                if not self._needs_agent(review):
                    return review
                early.start()
                return self._ask_agent(candidate, _Session(trial, early), review)

    def _delay(self, candidate: Candidate) -> float:
        return min((self._delay_of(reviewer, candidate) for reviewer in self._reviewers), default=0)

    def _delay_of(self, reviewer: Reviewer, candidate: Candidate) -> float:
        with self._checking_limits:
            return reviewer.seconds_until_available(candidate.task.queue)

    @contextmanager
    def _slot(self, context: Context) -> Iterator[None]:
        """Context manager that waits until fewer than `[review] count` reviews are running."""
        context.progress("waiting for a reviewer")
        checkpoint.save(context, "awaits_reviewer", True)
        while not self._slots.acquire(timeout=SLOT_POLL_SECONDS):
            context.check()
        try:
            yield
        finally:
            self._slots.release()

    def _ask_agent(self, candidate: Candidate, session: _Session, review: Review) -> Review | Postponed:
        """Run the first reviewer agent that is available and works, and return the updated review."""
        *preferred, last = self._reviewers
        for reviewer in (each for each in preferred if not self._delay_of(each, candidate)):
            try:
                self._run(reviewer, candidate, session, review)
            except (ReviewFailed, Blocked, GaveUp, Limited) as error:
                cause = one_line(transcript.current().redact(str(error) or "it has reached its usage limit"))
                self._say(f"{reviewer.name} cannot review, so another program does: {cause}")
            else:
                blockers.resolve(candidate.context)
                return candidate.saved_review() or review
        if preferred and (seconds := self._delay_of(last, candidate)):
            return Postponed(seconds)
        return self._ask_last(last, candidate, session, review)

    def _run(self, reviewer: Reviewer, candidate: Candidate, session: _Session, review: Review) -> None:
        review = replace(review, reviewer=reviewer.name)
        self._say(f"{reviewer.name} is reviewing: {candidate.title}")
        reviewer.review(
            candidate,
            session.preview,
            lambda verdict: _save(candidate.context, replace(review, verdict=verdict)),
            session.early.require_no_failure,
        )

    def _ask_last(
        self, reviewer: Reviewer, candidate: Candidate, session: _Session, review: Review
    ) -> Review | Postponed:
        """Run a reviewer that no other can replace, so that a person decides if it keeps failing."""
        context = candidate.context
        review = replace(review, reviewer=reviewer.name)
        try:
            self._run(reviewer, candidate, session, review)
        except Limited:
            return Postponed(self._delay(candidate))
        except GaveUp as reason:
            _save(context, replace(review, escalation=str(reason)))
        except ReviewFailed as error:
            failures = review.failures + 1
            cause = shortened(transcript.current().redact(str(error)), ESCALATION_BYTES_MAX)
            if failures < FAILURES_MAX:
                _save(context, replace(review, phase=AwaitsAgent(failures)))
                blockers.resolve(context)
                self._say(f"review failed (will be retried): {candidate.title}: {cause}")
                return Postponed(RETRY_SECONDS * failures)
            escalation = fitted(f"The reviewer failed {failures} times: {cause}", ESCALATION_BYTES_MAX)
            _save(context, replace(review, escalation=escalation))
        blockers.resolve(context)
        return candidate.saved_review() or review

    def _decide(self, candidate: Candidate, review: Review) -> Outcome | None:
        """Approve the branch, send it back or ask a person, as the verdict and the settings require."""
        answer = _answer(candidate.context, review)
        approval = answer if answer and answer[0].decision == APPROVE else None
        situation = Situation(
            requires_person=self._settings.person,
            lacks_check=self._lacks_check,
            rounds_max=self._settings.rounds,
            causes=candidate.causes,
            may_ask=bool(candidate.checked) or self._workspaces.repository.uses_pull_requests,
            approved_by=approval[1] if approval else None,
            approval_comment=cut(approval[0].reasons, APPROVAL_BYTES_MAX) if approval else "",
        )
        review, step = decide(preview.with_evidence(review, candidate), situation)
        if step is Next.PASS:
            return None
        if step is Next.SEND_BACK:
            assert review.verdict is not None
            why = _feedback_text(review.verdict, f"The reviewer {review.reviewer}", review.diff)
            return NeedsChanges(why, Cause.REVIEWER)
        _save(candidate.context, review)
        if step is Next.APPROVE:
            self._say(f"approved by {shortened(' and '.join(review.approvers), 300)}: {candidate.title}")
        return self._question(candidate, review) if step is Next.ASK else None

    def _question(self, candidate: Candidate, review: Review) -> NeedsApproval:
        command = questions.command_for(review.authors[0])
        notice = f"needs review: {shortened(candidate.title, 100)} ({review.diff.size}): {command}"
        if review.why_person:
            notice += f"\n{one_line(review.why_person)}"
        return needs_review(review, notice)

    def _objection(self, candidate: Candidate, review: Review) -> Refused | NeedsChanges | None:
        """Return `Refused` if a person rejected this commit, or `NeedsChanges` if they asked for changes.

        Otherwise return None. The verdict holds even if `[review]` or the target branch has changed since.
        """
        answer = _answer(candidate.context, review) if review.was_asked else None
        if answer is None or answer[0].decision == APPROVE:
            return None
        verdict, person = answer
        why = _feedback_text(verdict, person, review.diff)
        if verdict.decision == REJECT:
            self._say(f"rejected by {shortened(person, 100)}: {candidate.title}")
            return Refused(review.branch, why)
        if review.verdict and review.verdict.decision != APPROVE:
            # The author has not seen the reviewer agent's comments yet.
            why += "\n\n" + _feedback_text(review.verdict, f"The reviewer {review.reviewer}", review.diff)
        return NeedsChanges(why, Cause.PERSON)


def _continued(saved: Review, fresh: Review) -> Review:
    """Return the review of a new trial merge. Verdicts stay valid only if its diff is the same."""
    if saved.digest == fresh.digest:
        return replace(saved, onto=fresh.onto)
    is_repeat = fresh.is_repeat or saved.was_asked
    return replace(fresh, phase=AwaitsAgent(saved.failures), person=saved.person, is_repeat=is_repeat)


def _result_text(checked: Checked) -> str:
    """Describe a check that has passed, with what it does not show. Return "" if nothing was checked."""
    if not checked.name:
        return ""
    tested = checked.tested
    result = f"`{shortened(checked.name, COMMAND_CHARS_MAX)}` {tested.result}: {tested.summary}"
    return fitted(transcript.current().redact(". ".join([result, *tested.all_gaps])), CHECK_BYTES_MAX)


def _answer(context: Context, review: Review) -> tuple[Verdict, str] | None:
    since = held_change.change_of(context).since  # an earlier round may have had the same commit
    asked = all_items(context.store.questions, context.lease.task_id, limit=PAGE_MAX)
    return preview.answer_to([each for each in asked if each.asked_at >= since], review)


def _save(context: Context, review: Review) -> None:
    checkpoint.save(context, CHECKPOINT_KEY, review)


class CheckFailed(Exception):
    """The branch's check has found a problem, so the rest of its review would be wasted."""


class EarlyCheck:
    """One check of a branch in a background thread. The caller must call `close`.

    It runs while the reviewer agent works. Its result is stored, so the merge queue need not repeat it. Only
    the merge queue acts on that result.
    """

    def __init__(self, check: Check, candidate: Candidate) -> None:
        self._check = check
        self._candidate = candidate
        self._is_cancelled = threading.Event()
        self._is_closed = threading.Event()
        self._thread = ThreadPoolExecutor(1, "early-check")
        self._has_failed: Future[bool] | None = None

    def start(self) -> None:
        """Run the check as soon as the merge queue is idle."""
        check = partial(self._check, self._candidate, self._is_cancelled.is_set, self._is_closed.is_set)
        self._has_failed = self._thread.submit(copy_context().run, check)

    def require_no_failure(self) -> None:
        """Raise `CheckFailed` if the check has found a problem by now."""
        if self._has_failed and self._has_failed.done() and self._has_failed.result():
            raise CheckFailed

    def close(self, *, is_needed: bool) -> None:
        """Wait for a running check if it `is_needed`, or else stop it."""
        self._is_closed.set()
        if not is_needed:
            self._is_cancelled.set()
        self._thread.shutdown()


def _feedback_text(verdict: Verdict, reviewer: str, diff: Diff) -> str:
    """Return a verdict's comments, each with its file, its line and the code that it refers to."""
    headline = f"{reviewer} {verdict.verb}{'' if verdict.decision == REQUEST_CHANGES else ' it'}"
    if not verdict.has_reasons:
        return f"{headline} without a comment."
    paragraphs = [
        verdict.comment.strip(),
        *(_comment_with_code(comment, diff) for comment in verdict.comments),
    ]
    return f"{headline}.\n\n" + "\n\n".join(filter(None, paragraphs))


def _comment_with_code(comment: Comment, diff: Diff) -> str:
    file = diff.file(comment.file)
    quote = list[str]()
    for line in file.lines() if file else ():
        code = f"> {line.sign}{revealed(line.text[:QUOTED_CHARS_MAX])}"
        quote = [] if line.kind == "hunk" else [*quote, code][-QUOTED_LINES:]
        if line.number == comment.line:
            return "\n".join([f"{comment.place}:", *quote, comment.text.strip()])
    return f"{comment.place}:\n{comment.text.strip()}"
