"""Judge a commit by its check, in comparison with the target branch, and with as few runs as possible.

Why: docs/decisions/coding-agents.md#a-red-branch-is-normal
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.times.timestamps import instant_us
from tessera.landing.lifecycle.work import Cause, split_brief
from tessera.landing.merging import blame, failure_line
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.silence import flagged_if_silent
from tessera.repository.checks.checker import Checker, label_for
from tessera.repository.checks.results import CheckFailure, CheckResult, Status
from tessera.repository.git.repository import Repository
from tessera.repository.transcript import recording

RECENT_US: Final = 600 * SECOND_US  # a pass of the target that is older may hide an outage
Reuses = Callable[[CheckResult], bool]


@dataclass
class BranchCheck:
    """The checks for a `group` of branches that are merged onto the target's commit `base`."""

    repository: Repository
    checker: Checker
    group: Sequence[Candidate]
    base: str
    should_stop: Callable[[], bool]
    on_start: Callable[[], object] = lambda: None
    is_in_background: bool = False  # then the branches' progress and problems are another thread's
    result: CheckResult = field(default_factory=CheckResult)  # of the last call to `failure`

    def failure(self, commit: str) -> CheckFailure | None:
        """Return what fails on `commit`, apart from the tests that fail on the target too.

        A second call confirms a failure by another run. Later calls run nothing.
        """
        baseline = self.checker.stored(self.base) or CheckResult()
        self.checker.note_target(baseline)
        # A target that has failed and then passed shows that an outage has ended.
        since_us = max(self._since_us, baseline.finished_at if baseline.flaky else 0)

        def is_settled(result: CheckResult) -> bool:
            failure = result.failure_beyond(baseline)
            if failure is None:
                return True
            return result.finished_at >= since_us and (result.runs > 1 or self._is_repeated(failure))

        result = self._run(commit, is_settled)
        if result.named(Status.FAILED):
            baseline = self._run_target(lambda _: True)
        if result.stops_early(baseline):
            result = self._run(commit, lambda _: False)
        self.result = result
        return result.failure_beyond(baseline)

    def target_failure(self, failure: CheckFailure | None) -> CheckFailure | None:
        """Return what fails on the target, apart from single tests, given a branch's `failure`."""
        baseline = self.checker.stored(self.base)
        if baseline and baseline.failure_beyond(baseline) is None and self._doubts(baseline, failure):
            baseline = self._run_target(lambda _: False)
        elif baseline and failure and failure.tests and baseline.named(Status.PASSED):
            return None
        else:
            baseline = self._run_target(self._is_settled_target)
        if baseline.stops_early(baseline):
            baseline = self._run_target(lambda _: False)
        return baseline.failure_beyond(baseline)

    def _is_settled_target(self, result: CheckResult) -> bool:
        if result.failure_beyond(result) is None:
            return True
        return result.finished_at >= self._since_us and result.runs > 1

    def _doubts(self, baseline: CheckResult, failure: CheckFailure | None) -> bool:
        """Return True if the cause of `failure` may be an outage that has begun since `baseline`.

        A change is sent back at most once for that, and later rounds rely on the earlier result.
        """
        is_recent = self.repository.runtime.now_us() - baseline.finished_at < RECENT_US
        rounds = min(each.causes.count(Cause.MERGE_QUEUE) for each in self.group)
        if rounds == 1:
            return baseline.finished_at < self._since_us
        is_fresh = all(
            baseline.finished_at >= instant_us(each.context.lease.claimed_at) for each in self.group
        )
        return not rounds and not is_fresh and not (failure and failure.tests and is_recent)

    def _is_repeated(self, failure: CheckFailure) -> bool:
        """Return True if a single branch was sent back for the same failure, which is therefore not flaky."""
        returned = split_brief(self.group[0].task.brief)[1] if len(self.group) == 1 else None
        return returned is not None and failure_line._is_same_failure(returned.why, failure)

    @cached_property
    def _since_us(self) -> int:
        """The time from which a failure counts: the start of the newest landing, or the last retry."""
        times = [each.context.store.task(each.context.lease.task_id).created_at for each in self.group]
        times += filter(None, (blame.retried_at(each.context) for each in self.group))
        return max(map(instant_us, times))

    def _run_target(self, reuses: Reuses) -> CheckResult:
        result = self._run(self.base, reuses, f"{self.repository.target} on its own")
        self.checker.note_target(result)
        return result

    def _run(self, commit: str, reuses: Reuses, subject: str = "") -> CheckResult:
        group = self.group
        others = f" with {len(group) - 1} other branches" if len(group) > 1 else ""

        def announce() -> None:
            recording.current().add(
                "notice", f"Checking {subject or 'the merged state' + others} ({commit[:12]})"
            )
            if self.is_in_background:
                return
            for candidate in group:
                candidate.context.progress(f"running {(self.repository.landing.tests or '')[:150]}{others}")
            self.on_start()

        label = label_for([subject] if subject else [candidate.title for candidate in group])
        with recording.shared_by([each.context for each in group]), flagged_if_silent(self.repository, group):
            is_cold = commit == self.base  # what fails there is excused
            return self.checker.run(
                commit, self.should_stop, label=label, on_start=announce, reuses=reuses, is_cold=is_cold
            )
