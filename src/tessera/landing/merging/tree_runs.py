"""Run the check on mixtures of a change's old and new files, for the gates and for the evidence."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.landing.merging.branch_check import BranchCheck, flagged_if_silent
from tessera.repository import transcript
from tessera.repository.checks.checker import label_for
from tessera.repository.checks.results import CheckResult
from tessera.repository.sandbox.blocked_hosts import HostsNeeded
from tessera.worker import Failed, Stopped

# A test for an endless loop hangs on the old code. Its run gets this multiple of the passing run's time.
PATIENCE: Final = 5
PATIENCE_US_MIN: Final = 120 * SECOND_US


class TreeRuns:
    """The `experiments.Run` for branches that have passed `check` with `result`."""

    def __init__(self, check: BranchCheck, result: CheckResult) -> None:
        self._check = check
        self._patience_us = max(PATIENCE_US_MIN, PATIENCE * (result.finished_at - result.started_at))
        self._started_us: int | None = None

    def __call__(
        self, tree: str, excused: Collection[str] = (), *, again: bool = False, may_hang: bool = False
    ) -> CheckResult:
        """Return the check's result for a mixture of old and new files, or for the target's tree."""
        check = self._check
        self._started_us = None
        if not may_hang:
            return self._run(tree, excused, check.should_stop, again=again)
        try:
            return self._run(tree, excused, lambda: check.should_stop() or self._is_overdue(), again=again)
        except Stopped:
            if check.should_stop() or not self._is_overdue():
                raise
        except (Failed, HostsNeeded):
            pass  # the old code has run out of memory, or it calls a host that the new code does not
        transcript.current().add("notice", "The new tests did not finish on the old code")
        return CheckResult()

    def _is_overdue(self) -> bool:
        now_us = self._check.repository.runtime.elapsed_us()
        return self._started_us is not None and now_us - self._started_us > self._patience_us

    def _run(
        self, tree: str, excused: Collection[str], should_stop: Callable[[], bool], *, again: bool
    ) -> CheckResult:
        check = self._check
        git = check.repository.clone.git
        commit = check.base
        subject = f"{check.repository.target} on its own"
        is_target = tree == git.tree(commit)
        if not is_target:
            commit = git.text("commit-tree", "--no-gpg-sign", "-p", commit, "-m", "Compare tests", tree)
            subject = f"test comparison for {check.group[0].title}"

        def is_usable(result: CheckResult) -> bool:
            if is_target and result.is_spotless:  # it only lists the tests
                return True
            if again or not check.is_fresh(result):
                return False
            may_have_stopped = excused and result.failure and not result.excused.issuperset(excused)
            return not may_have_stopped

        contexts = [each.context for each in check.group]
        with transcript.shared_by(contexts), flagged_if_silent(check.repository, check.group):
            label = label_for([subject])
            return check.checker.run(
                commit, should_stop, label=label, on_start=self._announce, reuses=is_usable, excused=excused
            )

    def _announce(self) -> None:
        check = self._check
        self._started_us = check.repository.runtime.elapsed_us()
        transcript.current().add("notice", "The gates are comparing the old and new tests, which may fail")
        if not check.is_in_background:
            for candidate in check.group:
                candidate.context.progress("comparing the old and new tests")
