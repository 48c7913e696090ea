"""Run the check on a branch, and decide whether a failure is its fault or that of the target branch.

The *check* is the project's test command. A `Candidate` is an agent's finished branch, and its *landing* is
the task that merges it. The target's own result is the *baseline*: a test that also fails there is not held
against the branch. `Checker` stores results, and each run passes a `reuses` function that says whether a
stored result is good enough. Only a *fresh* one, from a run that started after the branch was submitted,
passes a branch or excuses a failure.

Why: docs/decisions/coding-agents.md#a-red-branch-is-normal
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, Final

from tessera.changes.change import Cause
from tessera.changes.failures import failure_line
from tessera.changes.problems import Kind, kind_of
from tessera.core.canonical_json import json_text
from tessera.core.error_causes import cause_of
from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.timestamps import instant_us
from tessera.landing.dependencies.earlier_work import missing, starting_point
from tessera.landing.lifecycle import team_tasks
from tessera.landing.lifecycle.held_change import held
from tessera.landing.lifecycle.outcomes import NeedsChanges
from tessera.landing.lifecycle.prompt_text import NOT_YOUR_FAILURE
from tessera.landing.lifecycle.work import work_in
from tessera.landing.merging.candidate import Candidate
from tessera.queue.models import Question
from tessera.repository import blockers, config, transcript
from tessera.repository.blockers import Blocked
from tessera.repository.checks.checker import Checker, label_for
from tessera.repository.checks.results import CheckFailure, CheckResult
from tessera.repository.git.command import GitKilled
from tessera.repository.git.repository import Repository
from tessera.repository.runners.outcomes import Status
from tessera.repository.sandbox import blocked_hosts
from tessera.repository.sandbox.blocked_hosts import HostsNeeded
from tessera.worker import Context, Failed, Release

RECENT_US: Final = 600 * SECOND_US  # a pass of the target that is older may hide an outage
COMPARISONS_MAX: Final = 2  # a second one is needed if a copied file changes between two runs
STOPS_MAX: Final = 5  # steps of the check, each of which may hide the next one's failures
TIMES_CACHED: Final = 1_000
Reuses = Callable[[CheckResult], bool]
RETRY: Final = "retry"
_CHOICES: Final = f"answer `{RETRY}` to check again. Any other answer goes to an agent, with the task."
MERGED: Final = "the merged state"
SILENT_SECONDS_MAX: Final = 240.0
SILENCE_POLL_SECONDS: Final = 1.0


@dataclass
class BranchCheck:
    """The checks for a `group` of branches that are merged onto the target's commit `base`."""

    repository: Repository
    checker: Checker
    group: Sequence[Candidate]
    base: str
    should_stop: Callable[[], bool]
    on_start: Callable[[], object] = lambda: None
    is_in_background: bool = False  # if so, another thread reports the branches' progress
    result: CheckResult = field(default_factory=CheckResult)  # of the last call to `failure`

    def __post_init__(self) -> None:
        self._since_us = max(_submitted_at(each.context, self.repository.runtime) for each in self.group)

    def failure(self, commit: str) -> CheckFailure | None:
        """Return what fails on `commit`, apart from the tests that fail on the target too.

        A second call confirms a failure by another run. Later calls run nothing.
        """
        for _ in range(COMPARISONS_MAX):
            result, baseline = self._compare(commit)
            if baseline.conditions == result.conditions:
                self.result = result
                return result.failure_beyond(baseline)
        raise Blocked(
            Kind.SETUP,
            f"the files that `copy` names in {config.FILE} keep changing, so the failing tests cannot be"
            f" compared with those of {self.repository.target}. Stop what writes them, or copy fewer files.",
        )

    def is_fresh(self, result: CheckResult) -> bool:
        """Return True if the run of `result` started after every branch was submitted."""
        return result.started_at >= self._since_us

    def _compare(self, commit: str) -> tuple[CheckResult, CheckResult]:
        """Return the result of `commit`, and the target's result that may excuse its failures."""
        last_known = self.checker.stored(self.base) or CheckResult()
        self.checker.note_target(last_known)
        # A target that has failed and then passed shows that an outage has ended.
        outage_ended_at = last_known.finished_at if last_known.flaky else 0

        def is_conclusive(result: CheckResult) -> bool:
            if not self.is_fresh(result):
                return self._has_passed_in_earlier_round(result)
            failure = result.failure_beyond(last_known)
            if failure is None:
                return True
            return result.finished_at >= outage_ended_at and (result.runs > 1 or self._is_expected(failure))

        result = self._run(commit, is_conclusive)
        failed = set(result.named(Status.FAILED))
        if not failed:
            return result, CheckResult(conditions=result.conditions)
        baseline = self._run_target(
            lambda stored: self.is_fresh(stored) or failed.isdisjoint(stored.named(Status.FAILED))
        )
        for _ in range(STOPS_MAX):
            if result.stops_early(baseline):
                result = self._run(commit, reuses=lambda _: False)
            if not (result.failure_beyond(baseline) and baseline.stops_early(baseline)):
                break
            baseline = self._run_target(reuses=lambda _: False)  # its first failures may hide others
        return result, baseline

    def _has_passed_in_earlier_round(self, result: CheckResult) -> bool:
        """Return True if a single branch has come back with files that passed in one of its own rounds."""
        if len(self.group) > 1 or result.failure:
            return False
        (candidate,) = self.group
        first = next((each.submitted_at for each in candidate.rounds if each.submitted_at), None)
        return first is not None and result.started_at >= instant_us(first)

    def target_failure(self, failure: CheckFailure | None) -> CheckFailure | None:
        """Return what fails on the target, apart from single tests, given a branch's `failure`."""
        baseline = self.checker.stored(self.base)
        if (
            baseline
            and baseline.failure_beyond(baseline) is None
            and self._may_hide_outage(baseline, failure)
        ):
            baseline = self._run_target(reuses=lambda _: False)
        elif baseline and failure and failure.tests and baseline.named(Status.PASSED):
            return None
        else:
            baseline = self._run_target(self._is_conclusive_for_target)
        if baseline.stops_early(baseline):
            baseline = self._run_target(reuses=lambda _: False)
        return baseline.failure_beyond(baseline)

    def _is_conclusive_for_target(self, result: CheckResult) -> bool:
        if result.failure_beyond(result) is None:
            return True
        return self.is_fresh(result) and result.runs > 1

    def _may_hide_outage(self, baseline: CheckResult, failure: CheckFailure | None) -> bool:
        """Return True if the cause of `failure` may be an outage that has begun since `baseline`.

        A change is sent back at most once for that, and later rounds rely on the earlier result.
        """
        is_recent = self.repository.runtime.now_us() - baseline.finished_at < RECENT_US
        times_sent_back = min(each.causes.count(Cause.MERGE_QUEUE) for each in self.group)
        if times_sent_back == 1:
            return baseline.finished_at < self._since_us
        is_fresh = all(
            baseline.finished_at >= instant_us(each.context.lease.claimed_at) for each in self.group
        )
        return not times_sent_back and not is_fresh and not (failure and failure.tests and is_recent)

    def _is_expected(self, failure: CheckFailure) -> bool:
        """Return True if a single branch was sent back for the same failure, or its agent expects one."""
        if len(self.group) > 1:
            return False
        (candidate,) = self.group
        returned = candidate.change.returned
        is_same = returned is not None and is_same_failure(returned.why, failure.describe(MERGED))
        return is_same or bool(candidate.intended_failure)

    def _run_target(self, reuses: Reuses) -> CheckResult:
        result = self._run(self.base, reuses, f"{self.repository.target} on its own")
        self.checker.note_target(result)
        return result

    def _run(self, commit: str, reuses: Reuses, subject: str = "") -> CheckResult:
        group = self.group
        others = f" with {len(group) - 1} other branches" if len(group) > 1 else ""

        def announce() -> None:
            transcript.current().add(
                "notice", f"Checking {subject or 'the merged state' + others} ({commit[:12]})"
            )
            if self.is_in_background:
                return
            for candidate in group:
                candidate.context.progress(f"running {(self.repository.landing.tests or '')[:150]}{others}")
            self.on_start()

        label = label_for([subject] if subject else [candidate.title for candidate in group])
        with (
            transcript.shared_by([each.context for each in group]),
            flagged_if_silent(self.repository, group),
        ):
            return self.checker.run(commit, self.should_stop, label=label, on_start=announce, reuses=reuses)


def _submitted_at(context: Context, runtime: Runtime) -> int:
    """Return the time from which results count for a branch: its submission, or the user's last retry."""
    retried = retried_at(context)
    stored_us = max(_landing_since(context), instant_us(retried) if retried else 0)
    return _on_own_clock(context.lease.task_id, stored_us, runtime.now_us)


def _landing_since(context: Context) -> int:
    """Return when the leased task came to the merge worker in this round."""
    found = held(context)
    return instant_us(max(found.change.since, found.task.created_at))


@lru_cache(maxsize=TIMES_CACHED)
def _on_own_clock(task_id: str, stored_us: int, now_us: Callable[[], int]) -> int:
    """Return a task's past time. If the store's clock is ahead, return when this process first saw it."""
    return min(stored_us, now_us())


def blame(
    candidate: Candidate, failure: CheckFailure, target: str, target_failure: CheckFailure | None
) -> Blocked | NeedsChanges:
    """Return whether a branch that has failed the check goes back to its agent, or waits for the user.

    A branch that changes the target's failure goes back once, because the fix may be its task.
    """
    why = failure.describe(MERGED)
    answers = advice_given(candidate.context)
    quoted_advice = "".join(f"\n\nThe user was shown this, and has answered: {each}" for each in answers)
    if target_failure is None:
        returned = candidate.change.returned
        if not answers and failure.has_timed_out and returned and is_same_failure(returned.why, why):
            advice = (
                f"An agent could not fix that. Raise `timeout_seconds` under [landing] in {config.FILE}, or"
            )
            return Blocked(Kind.TARGET_FAILS, f"{why}\n{advice} {_CHOICES}")
        return NeedsChanges(why + quoted_advice, has_failed=True)
    was_sent_back = Cause.MERGE_QUEUE in candidate.causes
    is_targets_fault = was_sent_back or failure.is_like(target_failure) or target_failure.cannot_run
    if answers or not is_targets_fault:
        other = failure_line(target_failure.describe(target))
        return NeedsChanges(f"{why}\n\n{NOT_YOUR_FAILURE} {other}{quoted_advice}", has_failed=True)
    try:
        target_failure.blocked.ask_if_needed(target_failure.headline, target_failure.output, is_stuck=True)
    except HostsNeeded as needed:
        return needed
    advice = f"Fix that on {target} or in {config.FILE}, or {_CHOICES}"
    if target_failure.cannot_run:
        advice += " The check has no git-ignored files unless [workspace] installs or copies them."
    where = f"{target}, even without this branch"
    return Blocked(Kind.TARGET_FAILS, f"{target_failure.describe(where)}{target_failure.hint}\n{advice}")


def advice_given(context: Context) -> list[str]:
    """Return the user's answers about the current landing's failed check that are meant for an agent."""
    return [_answer_text(asked) for asked in _answers(context) if not _is_retry(asked)]


def retried_at(context: Context) -> str | None:
    """Return when the user last asked to check the current landing again."""
    return max((asked.answered_at or "" for asked in _answers(context) if _is_retry(asked)), default=None)


def flaky_warning(commit: str, result: CheckResult) -> str:
    """Return a warning that `commit` has passed the check after a failure."""
    cause = ", ".join(result.flaky)
    return (
        f"warning: the check is flaky: {commit[:12]} failed and then passed unchanged. The failure: {cause}"
    )


def _answers(context: Context) -> list[Question]:
    """Return the current landing's questions about a failed check that a person has answered."""
    answered = (
        asked
        for asked in team_tasks.own_questions(context)
        if asked.answered_at is not None and not asked.withdrawn_at
    )
    return [asked for asked in answered if kind_of(asked) is Kind.TARGET_FAILS]


def _answer_text(asked: Question) -> str:
    return asked.answer if isinstance(asked.answer, str) else json_text(asked.answer)


def _is_retry(asked: Question) -> bool:
    return _answer_text(asked).strip(" .`").lower() == RETRY


def is_same_failure(why: str, other: str) -> bool:
    """Return True if two reasons for sending a branch back seem to describe the same failure."""
    return cause_of(failure_line(why)) == cause_of(failure_line(other))


@contextmanager
def flagged_if_silent(repository: Repository, group: Sequence[Candidate]) -> Iterator[None]:
    """Context manager that keeps a question open for as long as the check of `group` is silent."""
    recorder = transcript.current()
    runtime = repository.runtime
    context = group[0].context
    finished = threading.Event()

    def watch() -> None:
        volume = recorder.volume
        since_us = runtime.elapsed_us()
        question_id = None
        while not finished.wait(SILENCE_POLL_SECONDS):
            previous_volume, volume = volume, recorder.volume
            if volume != previous_volume:
                since_us = runtime.elapsed_us()
            seconds = (runtime.elapsed_us() - since_us) / SECOND_US
            with suppress(TesseraError):  # the next poll tries again
                if question_id and seconds < SILENT_SECONDS_MAX:
                    context.store.answer(question_id, None, withdraw=True)
                    question_id = None
                elif not question_id and seconds >= SILENT_SECONDS_MAX:
                    subject = {"kind": Kind.IDLE.value, "seconds": f"{seconds:.0f}"}
                    text = _silence_notice(repository, group[0], seconds)
                    question_id = context.ask(text, purpose="problem", subject=subject).question_id
        if question_id:
            with suppress(TesseraError):
                context.store.answer(question_id, None, withdraw=True)

    thread = threading.Thread(target=watch, name="check-silence", daemon=True)
    thread.start()
    try:
        yield
    finally:
        finished.set()
        thread.join()


def _silence_notice(repository: Repository, candidate: Candidate, seconds: float) -> str:
    landing = repository.landing
    return (
        f"{candidate.title}: its check has printed nothing for {seconds / 60:.0f} minutes, and other changes"
        f" wait for it. It may hang, or wait for input. It is stopped after {landing.timeout_seconds:g} s"
        f" (`timeout_seconds` in {config.FILE}). To see its output: tessera logs {candidate.change_id}"
    )


def run_called_check(
    repository: Repository, checker: Checker, context: Context, say: Callable[[str], object]
) -> Any:
    """Return the output of a check's task, or a `Release` or `Park` if it has to run later."""
    if not repository.landing.check:
        raise Failed(f"there is nothing to run: set `check` under [landing] in {config.FILE}", retry=False)
    work = work_in(context.lease.brief["work"])
    title = context.handover.title.removeprefix("Check: ")
    context.shows_life(lambda: True)  # the check has its own time limit
    blocked_hosts.apply_answers(context, repository.clone.state)
    try:
        if work and not repository.obtain(work.commit):
            raise Blocked(Kind.REMOTE, missing(repository, work))
        commit = work.commit if work else starting_point(repository)
        submitted_at = instant_us(context.store.task(context.lease.task_id).created_at)
        result = checker.run(
            commit,
            lambda: context.lost or context.stopping,
            label=label_for([title]),
            reuses=lambda earlier: earlier.failure is None and earlier.started_at >= submitted_at,
        )
    except HostsNeeded as needed:
        return blocked_hosts.ask(context, needed, repository.clone.state, say)
    except Blocked as blocked:
        return blockers.report(context, blocked, f"cannot check yet: {title}", say)
    except GitKilled:
        return Release(1)
    blockers.resolve(context)
    failure = result.failure
    return {
        "passed": not failure,
        "output": transcript.current().redact(failure.describe("this work")) if failure else "",
    }
