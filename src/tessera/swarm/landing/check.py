"""Run the user's check command on a commit, in a freshly prepared worktree."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from signal import SIGKILL
from typing import Final

from tessera.core.failures.causes import cause_of
from tessera.core.system.file_lock import locked
from tessera.core.text.safe_text import shortened
from tessera.swarm.blocked_hosts import NONE_BLOCKED, BlockedHosts
from tessera.swarm.blockers import Blocked, Kind
from tessera.swarm.git import submodules
from tessera.swarm.git.command import GitError
from tessera.swarm.git.repository import Repository
from tessera.swarm.git.state_directory import remove_tree
from tessera.swarm.git.worktree import Worktree
from tessera.swarm.git.worktrees import CHECK_WORKTREE
from tessera.swarm.landing import passed_trees
from tessera.swarm.levels import step
from tessera.swarm.sandbox import choice
from tessera.swarm.workspace.workspaces import SetupFailed, Workspaces
from tessera.worker import Failed
from tessera.worker.program import CANNOT_RUN

SHOWN_CHARS: Final = 100  # of a command or a title in a progress line


@dataclass(frozen=True)
class CheckFailure:
    """A failed run of the user's check command (usually the tests) or of the setup command."""

    headline: str  # for example "`make test` fails"
    output: str
    code: int | None = None  # None if setup failed or the check timed out
    in_setup: bool = False
    in_sandbox: bool = False
    blocked: BlockedHosts = NONE_BLOCKED

    @property
    def cannot_run(self) -> bool:
        """True if the check command never started, because setup failed or the shell could not run it."""
        return self.in_setup or self.code in CANNOT_RUN

    @property
    def hint(self) -> str:
        """Advice for the user, on a new line, if the sandbox may have caused the failure. Otherwise empty."""
        return choice.hint_for(self.output) if self.in_sandbox and not self.blocked.entries else ""

    def is_like(self, other: CheckFailure) -> bool:
        """Return True if both failures appear to have the same cause."""
        return (self.headline, self.code, cause_of(self.output)) == (
            other.headline,
            other.code,
            cause_of(other.output),
        )

    def describe(self, where: str) -> str:
        """Return the failure as text. `where` names what was checked, such as "the merged state"."""
        ending = "" if self.code is None else f"\n(exit code {self.code})"
        ending += "" if self.in_setup else self.blocked.note  # a setup's error has it already
        if not (self.output.strip() or ending):
            return f"{self.headline} on {where}, and prints nothing."
        return f"{self.headline} on {where}:\n\n{self.output}{ending}"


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

    def run(
        self,
        commit: str,
        should_stop: Callable[[], bool] = lambda: False,
        *,
        label: str = "checking",
        on_start: Callable[[], object] = lambda: None,
    ) -> CheckFailure | None:
        """Run the user's setup, check and teardown commands on `commit`. Return None if it passes.

        Each progress line starts with `label`. One lock covers all three commands, because checks may share
        an installation, a port or a database, and would then test each other's code. `on_start` is called
        before the first command.

        Raises:
            Stopped: `should_stop` returned True.
            Blocked: The worktree cannot be created.
            HostsNeeded: A command seems to have failed because the sandbox blocked a connection.
            Failed: The check was killed before it gave a result, perhaps for lack of memory.
        """
        with self.worktree(commit) as worktree:
            on_start()
            failure = self._run_in(worktree, commit, should_stop, label)
            if self._repository.landing.tests:
                passed_trees.record(self._workspaces, commit, has_passed=failure is None)
        return failure

    def _run_in(
        self, worktree: Worktree, commit: str, should_stop: Callable[[], bool], label: str
    ) -> CheckFailure | None:
        settings = self._repository.landing
        in_sandbox = self._workspaces.sandbox is not None
        try:
            submodules.check_out(worktree, commit, base=commit)
            with self._announced(label, "the setup", self._workspaces.settings.setup):
                self._workspaces.prepare(worktree, should_stop=should_stop, again=True)
            if not settings.tests:
                return None
            launcher = self._workspaces.launcher(worktree)
            with self._announced(label, "the check", settings.tests):
                result = launcher.run(
                    settings.tests,
                    timeout=settings.timeout_seconds,
                    should_stop=should_stop,
                    label="check",
                    say=lambda text: self._say(f"{label}: the check {text}"),
                )
            blocked = NONE_BLOCKED if result.ok else self._workspaces.blocked_hosts(worktree, result.output)
        except SetupFailed as failure:
            blocked = failure.blocked
            blocked.ask_if_needed("the setup command failed", failure.output)
            return CheckFailure(
                "setup fails", failure.cause, in_setup=True, in_sandbox=in_sandbox, blocked=blocked
            )
        finally:
            self._workspaces.release(worktree)
        if result.code in (-SIGKILL, 128 + SIGKILL) and not result.timed_out:  # a shell reports the second
            raise Failed(f"`{settings.tests}` was killed, perhaps because the machine ran out of memory")
        if result.output:  # a check that fails silently is common, so the target branch is checked first
            blocked.ask_if_needed("the check failed", result.output)
        if result.timed_out:
            headline = f"`{settings.tests}` does not finish within {settings.timeout_seconds:g} seconds"
            return CheckFailure(headline, result.output, in_sandbox=in_sandbox, blocked=blocked)
        failed = CheckFailure(
            f"`{settings.tests}` fails", result.output, result.code, in_sandbox=in_sandbox, blocked=blocked
        )
        return failed if result.code else None

    def _announced(self, label: str, phase: str, command: str | None) -> AbstractContextManager[None]:
        if not command:
            return nullcontext()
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
