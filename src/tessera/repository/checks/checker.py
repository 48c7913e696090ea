"""Run the user's check command on a commit, in a freshly prepared worktree.

The *check* is the command, usually the tests, that a branch must pass before it is merged. It has a `Part`
for each project in the repository. A test is *excused* if it already fails on the target branch. The latest
results are kept in the state directory, so that the same files are not checked again.

Why: docs/decisions/coding-agents.md#a-check-returns-its-tests
"""

from __future__ import annotations

import hashlib
import shlex
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from pathlib import Path
from signal import SIGKILL
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.changes.problems import Kind
from tessera.core.documents import lenient
from tessera.core.error_causes import error_summary
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.core.text.safe_text import shortened
from tessera.repository.blockers import Blocked
from tessera.repository.checks import results
from tessera.repository.checks.observation import Observation
from tessera.repository.checks.results import CheckResult, PartResult, Status, abridged
from tessera.repository.config import Part
from tessera.repository.git import submodules
from tessera.repository.git.command import GitError, GitKilled
from tessera.repository.git.repository import Repository
from tessera.repository.git.state_directory import remove_tree
from tessera.repository.git.worktree import CHECK_WORKTREE, Worktree
from tessera.repository.message_levels import Detail, step
from tessera.repository.processes.launcher import never
from tessera.repository.sandbox import allowed_hosts
from tessera.repository.sandbox.blocked_hosts import NONE_BLOCKED
from tessera.repository.workspace.installations import Pool, Reuse
from tessera.repository.workspace.workspaces import SetupFailed, Workspaces
from tessera.worker import Failed, Stopped

FLAKY_TESTS_MAX: Final = 10
SHOWN_CHARS: Final = 100  # of a command or a title in a progress line
Examine = Callable[[Worktree, CheckResult], object]
RESULTS_KEPT_MAX: Final = 100


def label_for(titles: Sequence[str]) -> str:
    """Return the prefix for a check's progress lines, such as "checking: Fix parser and 2 more"."""
    others = f" and {len(titles) - 1} more" if len(titles) > 1 else ""
    return f"checking: {shortened(titles[0], SHOWN_CHARS)}{others}"


class Checker:
    """Runs the check command in a dedicated worktree, which is also used for merging branches."""

    def __init__(
        self, repository: Repository, workspaces: Workspaces, say: Callable[[str], object] | None = None
    ) -> None:
        """Create a checker. `say` receives a progress line as each setup or check command starts."""
        self._say = say or (lambda _: None)
        self._repository = repository
        self._workspaces = workspaces

    @contextmanager
    def worktree(self, commit: str) -> Iterator[Worktree]:
        """Context manager that locks the shared check worktree, resets it to `commit` and yields it.

        Raise `Blocked` if the worktree cannot be created.
        """
        with locked(self._repository.clone.state / "check.lock"):
            try:
                worktree = self._reset(commit)
            except (GitError, OSError) as error:
                raise Blocked(Kind.SETUP, self._repository.explain_worktree_error(error)) from error
            yield worktree

    def stored(self, commit: str) -> CheckResult | None:
        """Return the last result for the files of `commit` with the current settings, without a run."""
        return lenient.read(_result_path(self._workspaces, commit), CheckResult)

    def run(
        self,
        commit: str,
        should_stop: Callable[[], bool] = never,
        *,
        label: str = "checking",
        on_start: Callable[[], object] = lambda: None,
        reuses: Callable[[CheckResult], bool] = lambda _: True,
        examine: Examine = lambda *_: None,
        excused: Collection[str] = (),
        is_cold: bool = False,
    ) -> CheckResult:
        """Return the result of the user's setup, check and teardown commands on `commit`.

        They run unless the same files have a stored result that `reuses` accepts, in which the check started.
        Test runners continue past the tests that are known to fail on the target branch, and those in
        `excused`. The result still lists them as failed.

        Each progress line starts with `label`. One lock covers all three commands, because checks may share
        an installation, a port or a database, and would then test each other's code. `on_start` is called
        before the first command, and `examine` before teardown. With `is_cold`, no installation is reused.

        Raises:
            Stopped: `should_stop` returned True.
            Blocked: The worktree cannot be created.
            HostsNeeded: A command seems to have failed because the sandbox blocked a connection.
            Failed: The check was killed before it gave a result, perhaps for lack of memory.
        """
        repository = self._repository
        with locked(repository.clone.state / "result.lock"):  # another process may be checking these files
            known = results.read_known_failures(repository.clone.state).failing
            branches = (repository.target, repository.parent_branch)
            excused = frozenset(excused).union(*(known.get(name, ()) for name in branches))
            earlier = self.stored(commit)
            if earlier and earlier.has_started and reuses(earlier):
                return earlier
            # A second run verifies the first, so it reuses nothing from it.
            is_cold = is_cold or earlier is not None
            reuse = Reuse(
                owner="check", is_landed=lambda: commit == repository.local_target(), is_cold=is_cold
            )
            with self.worktree(commit) as worktree:
                on_start()
                result = self._run_in(worktree, commit, excused, should_stop, label, examine, reuse)
            if earlier and earlier.failure_beyond(result):  # a kept installation may have been the cause
                Pool(worktree.area).clear()
            result = replace(
                _after(earlier, _without_retries(result)), finished_at=repository.runtime.now_us()
            )
            _save_result(self._workspaces, commit, result)
        if result.tests:
            self._say(Detail(f"{label}: {result.summary}"))
        return result

    def warm(self, key: str, should_stop: Callable[[], bool]) -> None:
        """Install the dependencies of the target branch for later checks, unless the pool has `key`.

        A failure is left for the next check to report.
        """
        pool = Pool(self._repository.clone.areas[0])
        with suppress(SetupFailed, Stopped, Blocked, GitError, GitKilled, OSError):
            if pool.has(key, "check"):
                return
            with self.worktree(self._repository.local_target()) as worktree:
                try:
                    if not pool.has(key, "check"):  # a running check had it
                        reuse = Reuse(owner="check", is_landed=lambda: True)
                        self._workspaces.prepare(worktree, should_stop=should_stop, again=True, reuse=reuse)
                finally:
                    self._workspaces.release(worktree)

    def note_target(self, result: CheckResult) -> None:
        """Remember the tests that fail in `result` as the target branch's."""
        if result.parts:
            repository = self._repository
            results.record_failures(repository.clone.state, repository.target, result.named(Status.FAILED))

    def _run_in(
        self,
        worktree: Worktree,
        commit: str,
        excused: frozenset[str],
        should_stop: Callable[[], bool],
        label: str,
        examine: Examine,
        reuse: Reuse,
    ) -> CheckResult:
        result = CheckResult(in_sandbox=self._workspaces.sandbox is not None, excused=excused)
        try:
            submodules.check_out(worktree, commit, base=commit)
            announce = partial(self._announced, label, "the setup")
            self._workspaces.prepare(
                worktree, should_stop=should_stop, again=True, reuse=reuse, announce=announce
            )
            parts = self._repository.landing.parts
            result = replace(
                result,
                parts=tuple(self._run_part(worktree, part, excused, should_stop, label) for part in parts),
            )
            failure = result.failure
            blocked = self._workspaces.blocked_hosts(worktree, failure.output) if failure else NONE_BLOCKED
            examine(worktree, result)
        except SetupFailed as error:
            error.blocked.ask_if_needed("the setup command failed", error.output)
            result = replace(result, setup_error=error.cause, blocked=error.blocked)
            examine(worktree, result)
            return result
        finally:
            self._workspaces.release(worktree)
        # A check that fails silently is common, so the target branch is checked first.
        if output := "\n".join(part.output for part in result.parts if part.code != 0 and part.output):
            blocked.ask_if_needed("the check failed", output)
        return replace(result, blocked=blocked)

    def _run_part(
        self,
        worktree: Worktree,
        part: Part,
        excused: frozenset[str],
        should_stop: Callable[[], bool],
        label: str,
    ) -> PartResult:
        settings = self._repository.landing
        launcher = self._workspaces.launcher(worktree)
        observation = Observation(worktree.path, part, worktree.private / "tmp", settings.junit)
        observation.mark_environments()
        enter = "" if part.directory == "." else f"cd ./{shlex.quote(part.directory)} || exit\n"
        with self._announced(label, "the check", part.text):
            result = launcher.run(
                enter + part.command,
                env=observation.start(launcher.environment(), excused),
                timeout=settings.timeout_seconds,
                should_stop=should_stop,
                label="check",
                say=lambda text: self._say(f"{label}: the check {text}"),
            )
        if result.code in (-SIGKILL, 128 + SIGKILL) and not result.timed_out:  # a shell reports the second
            raise Failed(f"`{part.text}` was killed, perhaps because the machine ran out of memory")
        code = None if result.timed_out else result.code
        return observation.result(code, result.output, settings.timeout_seconds)

    def _announced(self, label: str, phase: str, command: str) -> AbstractContextManager[None]:
        text = f"{label}: running {phase} `{shortened(command, SHOWN_CHARS)}`"
        return step(self._say, text, f"{label}: still running")

    def _reset(self, commit: str) -> Worktree:
        worktrees = self._repository.worktrees
        worktree = worktrees.find(CHECK_WORKTREE)
        if worktree is not None:
            self._workspaces.release(worktree)  # the last check may have been killed
            for name in ("home", "tmp"):  # in a sandbox, an earlier branch could write anything there
                remove_tree(worktree.private / name)
            if worktree.area == self._repository.clone.areas[0]:  # or else an earlier release created it
                with suppress(GitError, OSError):
                    worktree.discard_agent()
                    worktree.repair_link()
                    worktree.reset(commit)
                    worktree.git.run("clean", "--quiet", "-ffdx")
                    return worktree
            worktrees.discard(worktree)
        return worktrees.add(CHECK_WORKTREE, commit)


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


def _save_result(workspaces: Workspaces, commit: str, result: CheckResult) -> None:
    """Save a result, and delete the oldest ones."""
    path = _result_path(workspaces, commit)
    with suppress(OSError):  # the check then only runs again
        path.parent.mkdir(exist_ok=True)
        write_atomically(path, msgspec.json.encode(result), sync=False)
        by_age = sorted(path.parent.iterdir(), key=lambda each: each.stat().st_mtime_ns)
        for old in by_age[:-RESULTS_KEPT_MAX]:
            old.unlink()


def _result_path(workspaces: Workspaces, commit: str) -> Path:
    landing = workspaces.repository.landing
    clone = workspaces.repository.clone
    sandbox = workspaces.sandbox_settings
    hosts = allowed_hosts.read(clone.state) if sandbox else None
    # A default time limit is an integer, but reaches a worker's process as a float.
    workspace = replace(workspaces.settings, timeout_seconds=float(workspaces.settings.timeout_seconds))
    settings = (workspace, sandbox, hosts, landing.check, landing.junit, float(landing.timeout_seconds))
    digest = hashlib.sha256(msgspec.json.encode((clone.git.tree(commit), settings))).hexdigest()
    return clone.state / "checks" / f"{digest}.json"
