"""Run the user's check command on a commit, in a new worktree with a new installation.

The *check* is the command, usually the tests, that a branch must pass before it is merged. It has a `Part`
for each project in the repository. A test is *excused* if it already fails on the target branch.

Why: docs/decisions/coding-agents.md#a-deciding-run-reinstalls
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from signal import SIGKILL
from typing import Final

from msgspec.structs import replace

from tessera.changes.problems import Kind
from tessera.changes.proofs import NO_SANDBOX
from tessera.core.error_causes import error_summary
from tessera.core.system.file_lock import locked
from tessera.core.text.safe_text import shortened
from tessera.repository.blockers import Blocked
from tessera.repository.checks import file_reads, results, stored_results
from tessera.repository.checks.check_worktree import CheckWorktree
from tessera.repository.checks.observation import Observation
from tessera.repository.checks.results import CheckResult, PartResult, abridged
from tessera.repository.checks.stored_results import Inputs
from tessera.repository.config import Part
from tessera.repository.git import submodules, trees
from tessera.repository.git.command import GitError, GitKilled
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.languages.check_run import CheckRun
from tessera.repository.languages.language import Language
from tessera.repository.languages.registry import LANGUAGES
from tessera.repository.message_levels import Detail, step
from tessera.repository.processes.launcher import CommandResult, lease_ports, never
from tessera.repository.runners.outcomes import Status
from tessera.repository.sandbox.blocked_hosts import NONE_BLOCKED
from tessera.repository.workspace.installations import Reuse
from tessera.repository.workspace.workspaces import SetupFailed, Workspaces
from tessera.worker import Failed, Stopped

FLAKY_TESTS_MAX: Final = 10
WATCHED_FILES_MAX: Final = 1_000
SHOWN_CHARS: Final = 100  # of a command or a title in a progress line
Examine = Callable[[Worktree, CheckResult], object]


def label_for(titles: Sequence[str]) -> str:
    """Return the prefix for a check's progress lines, such as "checking: Fix parser and 2 more"."""
    others = f" and {len(titles) - 1} more" if len(titles) > 1 else ""
    return f"checking: {shortened(titles[0], SHOWN_CHARS)}{others}"


@dataclass(frozen=True)
class _Run:
    """One run of the setup and the check, and the variables that its commands get."""

    worktree: Worktree
    commit: str
    languages: Sequence[Language]  # those with a project in the commit
    env: dict[str, str]
    should_stop: Callable[[], bool]


class Checker:
    """Runs the check command in a dedicated worktree, which is also used for merging branches."""

    def __init__(
        self, repository: Repository, workspaces: Workspaces, say: Callable[[str], object] | None = None
    ) -> None:
        """Create a checker. `say` receives a progress line as each setup or check command starts."""
        self._say = say or (lambda _: None)
        self._repository = repository
        self._workspaces = workspaces
        self._place = CheckWorktree(workspaces)

    @property
    def has_sandbox(self) -> bool:
        """True if its commands run in a sandbox."""
        return self._workspaces.sandbox is not None

    @contextmanager
    def worktree(self, commit: str) -> Iterator[Worktree]:
        """Context manager that locks the shared check worktree, resets it to `commit` and yields it.

        Raise `Blocked` if the worktree cannot be created.
        """
        with self._place.lock():
            yield self._place.reset(commit)

    def stored(self, commit: str) -> CheckResult | None:
        """Return the last result for the files of `commit` with the current settings, without a run."""
        return stored_results.read(self._repository.clone.state, Inputs.of(self._workspaces, commit))

    def run(
        self,
        commit: str,
        should_stop: Callable[[], bool] = never,
        *,
        label: str = "checking",
        on_start: Callable[[], object] = lambda: None,
        reuses: Callable[[CheckResult], bool] = lambda _: False,
        examine: Examine = lambda *_: None,
        excused: Collection[str] = (),
    ) -> CheckResult:
        """Return the result of the user's install, setup, check and teardown commands on `commit`.

        They run unless the same files have a stored result that `reuses` accepts, in which the check started.
        Test runners continue past the tests that are known to fail on the target branch, and those in
        `excused`. The result still lists them as failed.

        Each progress line starts with `label`. One lock covers all commands, because checks may share a port
        or a database, and would then test each other's code. `on_start` is called before the first command,
        and `examine` before teardown.

        Raises:
            Stopped: `should_stop` returned True.
            Blocked: The worktree cannot be created.
            HostsNeeded: A command seems to have failed because the sandbox blocked a connection.
            Failed: The check was killed before it gave a result, perhaps for lack of memory.
        """
        repository = self._repository
        state = repository.clone.state
        with locked(state / "result.lock"):  # another process may be checking these files
            inputs = Inputs.of(self._workspaces, commit)
            earlier = stored_results.read(state, inputs)
            if earlier and earlier.has_started and reuses(earlier):
                return earlier
            known = results.read_known_failures(state).failing
            branches = (repository.target, repository.parent_branch)
            blank = CheckResult(
                in_sandbox=self.has_sandbox,
                excused=frozenset(excused).union(*(known.get(name, ()) for name in branches)),
                conditions=inputs.conditions,
                started_at=repository.runtime.now_us(),
            )
            with self._place.lock():
                prepared = self._place.take_prepared(inputs.key)
                worktree = prepared or self._place.create(commit)
                try:
                    on_start()
                    run = self._new_run(worktree, commit, should_stop)
                    result = self._run_in(run, blank, label, examine, is_installed=prepared is not None)
                finally:
                    self._place.discard()
            result = _after(earlier, _without_retries(result))
            result = replace(result, finished_at=repository.runtime.now_us())
            stored_results.save(state, inputs, result)
        if result.tests:
            self._say(Detail(f"{label}: {result.summary}"))
        return result

    def run_proof(
        self,
        commit: str,
        command_in: Callable[[Worktree], AbstractContextManager[str]],
        should_stop: Callable[[], bool],
        *,
        label: str,
    ) -> CommandResult:
        """Run a task's proof command on `commit` in place of the check, and return its result.

        It gets a new installation, and the check's time limit. No test is excused, and no result is stored or
        reused. `command_in` adds the files that the command needs to the worktree, and yields the command.

        Raises:
            SetupFailed: The install or setup command has failed.
            Blocked: There is no sandbox, or the worktree cannot be created.
            Stopped, HostsNeeded, Failed: As for `run`.
        """
        if not self.has_sandbox:
            raise Blocked(Kind.SETUP, f"{NO_SANDBOX}. Remove `enabled = false` under [sandbox].")
        with self._place.lock():
            worktree = self._place.create(commit)
            try:
                run = self._new_run(worktree, commit, should_stop)
                self._set_up(run, label, is_installed=False)
                with command_in(worktree) as command, self._announced(label, "the proof", command):
                    result = self._workspaces.launcher(worktree).run(
                        command,
                        env=run.env,
                        timeout=self._repository.landing.timeout_seconds,
                        should_stop=should_stop,
                        label="proof",
                        say=lambda text: self._say(f"{label}: the proof {text}"),
                    )
                _require_not_killed(command, result)
                if not result.ok:
                    blocked = self._workspaces.blocked_hosts(worktree, result.output)
                    blocked.ask_if_needed("the proof failed", result.output)
            except SetupFailed as error:
                error.blocked.ask_if_needed("the setup command failed", error.output)
                raise
            finally:
                self._place.discard()
        return result

    def prepare_target(self, should_stop: Callable[[], bool]) -> None:
        """Install the target branch's dependencies for its next run, if a change will need that run.

        One is needed if the target has no result yet, or has failures to excuse. That run reports any error.
        """
        with suppress(SetupFailed, Stopped, Blocked, GitError, GitKilled, OSError), self._place.lock():
            commit = self._repository.local_target()
            inputs = Inputs.of(self._workspaces, commit)
            stored = stored_results.read(self._repository.clone.state, inputs)
            if (stored and stored.is_spotless) or self._place.is_prepared(inputs.key):
                return
            worktree = self._place.create(commit)
            try:
                run = self._new_run(worktree, commit, should_stop)
                submodules.check_out(worktree, commit, base=commit)
                self._workspaces.install(worktree, env=run.env, should_stop=should_stop)
                self._place.set_aside(worktree, inputs.key)
            finally:
                self._place.discard()

    def discard_prepared(self) -> None:
        """Delete what `prepare_target` has installed."""
        with self._place.lock():
            self._place.discard_prepared()

    def note_target(self, result: CheckResult) -> None:
        """Remember the tests that fail in `result` as the target branch's."""
        if result.parts:
            repository = self._repository
            results.record_failures(repository.clone.state, repository.target, result.named(Status.FAILED))

    def _new_run(self, worktree: Worktree, commit: str, should_stop: Callable[[], bool]) -> _Run:
        with suppress(OSError):  # the setup reports it
            lease_ports(worktree, self._workspaces.settings.ports)  # the user's variables may name them
        git = self._repository.clone.git
        run = CheckRun(
            git=git,
            commit=commit,
            files=trees.files(git, commit),
            worktree=worktree.path,
            env=self._workspaces.launcher(worktree).environment(),
            commands=self._workspaces.settings.commands,
            scratch=worktree.private / "tmp",
            run_id=self._repository.runtime.new_id(""),
        )
        env = {name: value for language in LANGUAGES for name, value in language.isolate(run).items()}
        used = [each for each in LANGUAGES if any(map(re.compile(each.manifests).fullmatch, run.names))]
        return _Run(worktree, commit, used, env, should_stop)

    def _run_in(
        self, run: _Run, result: CheckResult, label: str, examine: Examine, *, is_installed: bool
    ) -> CheckResult:
        """Run the commands, and return the blank `result` with their outcome."""
        worktree = run.worktree
        watched = [] if is_installed else file_reads.watch(worktree.path, self._changed_files(run.commit))
        try:
            self._set_up(run, label, is_installed=is_installed)
        except SetupFailed as error:
            error.blocked.ask_if_needed("the setup command failed", error.output)
            result = replace(result, setup_error=error.cause, blocked=error.blocked)
            examine(worktree, result)
            return result
        parts = [self._run_part(run, part, result.excused, label) for part in self._repository.landing.parts]
        result = replace(result, parts=tuple(parts), unread=file_reads.unread(worktree.path, watched))
        failure = result.failure
        blocked = self._workspaces.blocked_hosts(worktree, failure.output) if failure else NONE_BLOCKED
        examine(worktree, result)
        # A check that fails silently is common, so the target branch is checked first.
        if output := "\n".join(part.output for part in result.parts if part.code != 0 and part.output):
            blocked.ask_if_needed("the check failed", output)
        return replace(result, blocked=blocked)

    def _changed_files(self, commit: str) -> list[str]:
        """Return the first files in which `commit` differs from the target. Names must be valid text."""
        with suppress(Blocked, GitError):  # the branch may exist only on the remote
            changed = self._repository.clone.git.changed_files(self._repository.local_target(), commit)
            return [path for path in changed if path.isprintable()][:WATCHED_FILES_MAX]
        return []

    def _set_up(self, run: _Run, label: str, *, is_installed: bool) -> None:
        workspaces = self._workspaces
        if not is_installed:
            submodules.check_out(run.worktree, run.commit, base=run.commit)
        workspaces.prepare(
            run.worktree,
            env=run.env,
            should_stop=run.should_stop,
            reuse=Reuse(lambda: run.commit == self._repository.local_target(), borrows=False),
            announce=partial(self._announced, label, "the setup"),
            is_installed=is_installed,
            target=self._repository.parent_branch,
        )
        commands = [language.before_check for language in run.languages if language.before_check]
        for command in commands if self._repository.landing.parts else ():
            workspaces.launcher(run.worktree).run(  # the check reports it if the program does not work
                command,
                env=run.env,
                timeout=workspaces.settings.timeout_seconds,
                should_stop=run.should_stop,
                label="setup",
            )

    def _run_part(self, run: _Run, part: Part, excused: frozenset[str], label: str) -> PartResult:
        worktree = run.worktree
        settings = self._repository.landing
        launcher = self._workspaces.launcher(worktree)
        observation = Observation(worktree.path, part, worktree.private / "tmp", settings.junit)
        observation.mark_environments()
        enter = "" if part.directory == "." else f"cd ./{shlex.quote(part.directory)} || exit\n"
        with self._announced(label, "the check", part.text):
            result = launcher.run(
                enter + part.command,
                env=run.env | observation.start(launcher.environment(), excused),
                timeout=settings.timeout_seconds,
                should_stop=run.should_stop,
                label="check",
                say=lambda text: self._say(f"{label}: the check {text}"),
            )
        _require_not_killed(part.text, result)
        code = None if result.timed_out else result.code
        return observation.result(code, result.output, settings.timeout_seconds)

    def _announced(self, label: str, phase: str, command: str) -> AbstractContextManager[None]:
        text = f"{label}: running {phase} `{shortened(command, SHOWN_CHARS)}`"
        return step(self._say, text, f"{label}: still running")


def _require_not_killed(command: str, result: CommandResult) -> None:
    if result.code in (-SIGKILL, 128 + SIGKILL) and not result.timed_out:  # a shell reports the second
        raise Failed(f"`{command}` was killed, perhaps because the machine ran out of memory")


def _without_retries(result: CheckResult) -> CheckResult:
    """Count a test as flaky instead of failed if its command has run it again, and then succeeded."""
    parts = []
    flaky: list[str] = []
    for part in result.parts:
        last = {test.identity: test.status for test in part.tests or () if part.code == 0}
        failed = (test for test in part.tests or () if test.status is Status.FAILED and not test.is_excused)
        retried = [test for test in failed if last.get(test.identity) is Status.PASSED]
        flaky += (test.name for test in retried)
        parts.append(
            replace(part, tests=part.tests and tuple(kept for kept in part.tests if kept not in retried))
        )
    return replace(result, parts=tuple(parts), flaky=abridged(flaky, FLAKY_TESTS_MAX))


def _after(earlier: CheckResult | None, result: CheckResult) -> CheckResult:
    """Add to `result` what follows from an `earlier` result for the same files."""
    if earlier is None:
        return result
    failure = earlier.failure_beyond(result)
    flaky = result.flaky
    if failure and not result.failure_beyond(earlier) and not earlier.stops_early(result):
        flaky = abridged(
            failure.tests or [error_summary(failure.output) or failure.headline], FLAKY_TESTS_MAX
        )
    return replace(result, flaky=flaky, runs=earlier.runs + 1)
