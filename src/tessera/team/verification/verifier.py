"""Run the setup, the check and the commit hooks once on the target branch.

The *check* is the project's test command. Its result is stored as the baseline for later merges, so it does
not run again for them. An *obstacle* is a failure that would stop every change, unlike a failing test that
the user can agree to.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from msgspec.structs import replace

from tessera.core.text.safe_text import last_lines
from tessera.repository import transcript
from tessera.repository.blockers import Blocked
from tessera.repository.checks.checker import Checker
from tessera.repository.checks.results import CheckFailure, CheckResult, PartResult, listed
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import TaskBranch
from tessera.repository.processes.launcher import CommandResult, never
from tessera.repository.runners.outcomes import Status
from tessera.repository.sandbox.blocked_hosts import HostsNeeded
from tessera.repository.workspace.installations import Pool
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents.committing.commit_hooks import CommitHooks, Rejected
from tessera.team.started.records import Verification
from tessera.team.verification import diagnosis
from tessera.worker import Failed

OUTPUT_CHARS_MAX: Final = 1_200
_MESSAGE: Final = "chore: try the hooks\n"


def obstacle_in(result: CheckResult) -> CheckFailure | None:
    """Return what would fail on every change, even once the user has agreed to the failing tests."""
    parts = (replace(part, code=0) if _stops_at_tests(part) else part for part in result.parts)
    return replace(result, parts=tuple(parts)).failure_beyond(result)


def _stops_at_tests(part: PartResult) -> bool:
    failed = (test for test in part.tests or () if test.status is Status.FAILED)
    return part.code is not None and any(not test.is_excused for test in failed)


@dataclass
class Verifier:
    """Verifies the settings of `workspaces`, whose digest is `settings`. Its output hides the `secrets`."""

    workspaces: Workspaces
    settings: str
    secrets: Iterable[str]
    say: Callable[[str], object]
    should_stop: Callable[[], bool] = never
    label: str = "verifying"
    is_trial: bool = False  # of proposed settings, whose failing tests say nothing about the target
    _causes: list[str] = field(default_factory=list)
    _hook_failure: str = ""

    def run(self, commit: str, reuses: Callable[[CheckResult], bool]) -> Verification:
        """Verify `commit`, unless `reuses` accepts a stored result of the check.

        Raise `Stopped` after `should_stop`, and `Blocked` if no worktree can be created.
        """
        checker = Checker(self.workspaces.repository, self.workspaces, self.say)
        checker.discard_prepared()  # the user may have repaired what it was installed from
        with transcript.without_task(self.secrets):
            try:
                result = checker.run(
                    commit,
                    self.should_stop,
                    label=self.label,
                    reuses=reuses,
                    examine=lambda worktree, found: self._examine(worktree, commit, found),
                )
            except HostsNeeded as needed:
                return replace(self._blank(commit), obstacle=str(needed), hosts=needed.hosts)
            except Failed as error:
                return replace(self._blank(commit), obstacle=str(error))
        if not self.is_trial:
            checker.note_target(result)
        Pool(self.workspaces.repository.clone.areas[0]).add_spare()  # or the first agent would copy it
        return self.of_result(commit, result)

    def of_result(self, commit: str, result: CheckResult) -> Verification:
        """Return what a result of the check on `commit` means."""
        failure = obstacle_in(result)
        failing = tuple(dict.fromkeys(result.named(Status.FAILED)))
        skipped = tuple(dict.fromkeys(result.named(Status.SKIPPED)))
        printed = result.failure.output if result.failure and not failure else ""
        findings = {"Already failing": failing, "Skipped": skipped}
        verification = replace(
            self._blank(commit),
            summary=result.summary if result.tests or (result.parts and not failure) else "",
            obstacle=self._described(failure) if failure else self._hook_failure,
            test_count=len(result.tests),
            failing=failing,
            skipped=skipped,
            findings=tuple(f"{what}, {listed(names)}" for what, names in findings.items() if names),
            output=last_lines(printed, OUTPUT_CHARS_MAX),
            causes=tuple(self._causes),
            has_failed_setup=result.setup_error is not None,
            has_failed_hook=bool(self._hook_failure and not failure),
        )
        try:
            if failure:
                failure.blocked.ask_if_needed(failure.headline, failure.output, is_stuck=True)
        except HostsNeeded as needed:
            return replace(verification, hosts=needed.hosts)
        return verification

    def _blank(self, commit: str) -> Verification:
        repository = self.workspaces.repository
        return Verification(self.settings, repository.target, commit, repository.runtime.now_us())

    def _described(self, failure: CheckFailure) -> str:
        if failure.in_setup:
            headline, _, output = failure.output.partition("\n")
            return f"{headline}\n{last_lines(output, OUTPUT_CHARS_MAX)}".strip() + failure.hint
        short = CheckFailure(
            failure.headline,
            last_lines(failure.output, OUTPUT_CHARS_MAX),
            failure.code,
            blocked=failure.blocked,
        )
        return short.describe(self.workspaces.repository.target) + failure.hint

    def _examine(self, worktree: Worktree, commit: str, result: CheckResult) -> None:
        if result.setup_error is None:
            self._hook_failure = self._try_hooks(worktree, commit)
        if result.failure or result.named(Status.SKIPPED) or self._hook_failure:
            self._causes = diagnosis.likely_causes(
                self.workspaces, worktree, commit, result, self._hook_failure
            )

    def _try_hooks(self, worktree: Worktree, commit: str) -> str:
        """Return why a commit hook fails whatever the change is, or ""."""
        workspaces = self.workspaces
        outputs = []

        def run(argv: list[str], label: str, **options: Any) -> CommandResult:
            self.say(f"{self.label}: running the {label} hook")
            result = workspaces.launcher(worktree).run(
                argv, timeout=workspaces.settings.timeout_seconds, should_stop=self.should_stop, **options
            )
            outputs.append(result.output)
            return result

        hooks = CommitHooks(workspaces.repository, worktree, TaskBranch(str(worktree.path), "", commit), run)
        try:
            if hooks.has_any():
                worktree.git.run("reset", "--quiet", "--hard", commit)  # the check may have edited files
            with suppress(Rejected):  # the hook works, but wants another message
                hooks.run(_MESSAGE, [])
        except Blocked as blocked:
            # A hook that selects its files with grep fails silently if nothing is staged.
            return last_lines(str(blocked), 2 * OUTPUT_CHARS_MAX) if any(outputs) else ""
        return ""
