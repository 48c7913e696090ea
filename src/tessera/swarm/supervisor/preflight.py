"""Test the repository before any agent starts.

Fetch the target branch, try signing a commit, and run the configured `setup` and `check` commands.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.text.safe_text import last_lines
from tessera.swarm.blocked_hosts import HostsNeeded
from tessera.swarm.blockers import Blocked
from tessera.swarm.checks.checker import Checker
from tessera.swarm.checks.results import CheckFailure
from tessera.swarm.config import FILE
from tessera.swarm.git.command import GitError
from tessera.swarm.git.repository import Repository
from tessera.swarm.git.state_directory import visible_part
from tessera.swarm.git.worktree import SIGNING_SECONDS
from tessera.swarm.git.worktrees import CHECK_WORKTREE
from tessera.swarm.levels import Detail, step
from tessera.swarm.processes import included_files
from tessera.swarm.supervisor.processes import Signals
from tessera.swarm.workspace.workspaces import Workspaces
from tessera.worker import Failed, Stopped

OUTPUT_CHARS_MAX: Final = 2_000
SILENT_SECONDS_MAX: Final = 2  # before a terminal shows why no agent has started yet
_STALE_LOCK: Final = re.compile(r"--locked`?\s+was\s+(provided|passed)")
_MISSING_DEPENDENCY: Final = re.compile(
    r"No module named|Cannot find (module|package)|not found|No such file or directory|ENOENT"
)


class Preflight:
    """The checks that `tessera up` runs once, before it starts any process."""

    def __init__(
        self, repository: Repository, workspaces: Workspaces, say: Callable[[str], object], runtime: Runtime
    ) -> None:
        self._repository = repository
        self._workspaces = workspaces
        self._say = say
        self._runtime = runtime

    def run(self, signals: Signals) -> bool:
        """Run the checks. Return True if agents may start, or False if a signal interrupted the checks.

        Raise `InvalidRequest`, with the cause and the fix, for a problem that would prevent every merge.
        """
        try:
            with signals.interrupting():
                commit = self._fetch()
                self._describe_landing(commit)
            if self._repository.landing.preflight != "skip":
                self._check(commit, signals.any_arrived)
        except (KeyboardInterrupt, Stopped):
            return False
        except Blocked as error:
            raise InvalidRequest(f"no agent was started: {error}") from None
        except GitError as error:
            raise InvalidRequest(f"no agent was started, because git failed: {error}") from None
        return not signals.any_arrived()

    def _fetch(self) -> str:
        """Fetch the target branch, and return the commit on which new tasks will be based.

        The branch is created if it does not exist. Without a remote, nothing is fetched.
        """
        repository = self._repository
        target = self._repository.target
        remote = self._repository.remote
        tip = None
        if remote is not None:
            try:
                with step(self._say, f"fetching {target} from {remote.label}", seconds=SILENT_SECONDS_MAX):
                    tip = remote.fetch(target)
            except GitError as error:
                raise InvalidRequest(
                    f"cannot fetch {target} from {remote.label}, so no agent was started:\n{error}\n"
                    f"Check the network and your credentials. To work without a remote, remove `push` from"
                    f" {FILE}"
                ) from None
        if repository.create_target():
            self._say(f"created the branch {target}")
        local = repository.local_target()
        if remote is None:
            return local
        if difference := self._compare(local, tip):
            self._say(difference)
        return tip if tip and repository.clone.git.is_ancestor(local, tip) else repository.starting_point()

    def _compare(self, local: str, tip: str | None) -> str | None:
        """Compare the `local` target branch with the remote's `tip`. Return a notice for the user, if any."""
        repository = self._repository
        target = self._repository.target
        remote = self._repository.remote
        assert remote is not None
        if tip is None and repository.uses_pull_requests:
            raise InvalidRequest(
                f"{remote.label} has no branch {target} for pull requests, so no agent was started."
                f" Run: git push {remote.argument} {target}"
            )
        if tip is None:
            return f"{remote.label} has no branch {target} yet: the first landing creates it"
        counts = repository.clone.git.text("rev-list", "--left-right", "--count", f"{local}...{tip}", "--")
        ahead, behind = map(int, counts.split())
        if ahead and repository.uses_pull_requests:
            return f"tasks start from {target} on {remote.label}, without your unpushed commits ({ahead})"
        if repository.replaces_remote(local, tip):
            return (
                f"you have rewritten {target}: with `force`, the next landing replaces it on {remote.label}"
            )
        if not ahead:
            return None
        if dropped := remote.last_dropped_commit(target, local, tip):
            return f"warning: your {target} is not used: {remote.explain_dropped_commit(target, dropped)}"
        if not behind:
            return (
                f"your {target} is ahead of {remote.label} (commits: {ahead}): tasks start from your commits,"
                f" {remote.fate_of_own_commits()}"
            )
        return (
            f"your {target} has diverged from {remote.label} ({ahead} ahead, {behind} behind): tasks start"
            f" from {remote.label}, without your commits, {remote.fate_of_own_commits()}"
        )

    def _describe_landing(self, commit: str) -> None:
        repository = self._repository
        landing = self._repository.landing
        where = (
            f"{repository.target} on {repository.remote.label}" if repository.remote else repository.target
        )
        self._say(f"branches land in {where}, after: {landing.tests or 'no check'}")
        area = repository.clone.areas[0]
        if visible_part(area) != area:
            self._say(
                f"warning: the worktrees in {area} are below a hidden directory, which breaks some tools."
                " To avoid that, set XDG_STATE_HOME to a path in which no name starts with a dot"
            )
        if not repository.signs:
            self._say(Detail("commits are not signed"))
            return
        try:
            args = ("commit-tree", "--gpg-sign", "-m", "Test the signer", f"{commit}^{{tree}}")
            repository.clone.git.run(*args, timeout=SIGNING_SECONDS)
        except GitError as error:
            if landing.sign:
                raise InvalidRequest(
                    f"git cannot sign commits, so no agent was started:\n{error}\nUnlock your key or fix"
                    f" user.signingKey, or set sign = false under [landing] in {FILE}"
                ) from None
            self._say(
                f"warning: commit.gpgsign is set, but git cannot sign, so commits are not signed:\n{error}\n"
                f"To require signatures, set sign = true under [landing] in {FILE}"
            )
        else:
            self._say(Detail("commits are signed"))

    def _check(self, commit: str, should_stop: Callable[[], bool]) -> None:
        """Run the `setup` and `check` commands in a fresh worktree of `commit`.

        Skip them if its files have already passed with the same settings.
        """
        repository = self._repository
        landing = repository.landing
        target = repository.target
        checker = Checker(repository, self._workspaces, self._say)
        if (stored := checker.stored(commit)) and stored.parts and not stored.failure:
            self._say(Detail(f"preflight: skipped, because this commit of {target} has passed before"))
            return
        text = f"preflight: creating a fresh worktree of {target}"
        short = f"preflight: checking {target} before any agent starts"
        started_us = self._runtime.elapsed_us()
        try:
            with step(self._say, text, short, SILENT_SECONDS_MAX):
                result = checker.run(commit, should_stop, label="preflight", reuses=lambda _: False)
            checker.note_target(result)
            failure = result.failure
            if failure and failure.in_setup:
                failure.blocked.ask_if_needed("the setup command failed", failure.output, is_stuck=True)
        except HostsNeeded as needed:
            if landing.preflight == "require":
                raise
            self._say(
                f"warning: {needed}\nAgents start anyway. The first task that needs these hosts asks you"
            )
            return
        except Failed as error:
            failure = CheckFailure("the check does not finish", str(error))
        if failure is not None:
            self._explain(failure)
            return
        if not landing.check:
            self._say(
                "warning: nothing was tested, so a person approves each change unless CI checks it: set"
                f' `check` under [landing] in {FILE}, to "true" if there are no tests'
            )
        if not landing.tests:
            return
        self._say(
            Detail(f"preflight: passed in {(self._runtime.elapsed_us() - started_us) / SECOND_US:.0f} s")
        )

    def _explain(self, failure: CheckFailure) -> None:
        """Report a failed preflight run, as an error or as a warning.

        A failed `setup` command always raises `InvalidRequest`. A failed `check` command raises it only with
        `preflight = "require"`, and otherwise prints a warning.
        """
        target = self._repository.target
        worktree = self._repository.worktrees.find(CHECK_WORKTREE)
        if failure.in_sandbox and worktree and (links := included_files.outside_links(worktree)):
            self._say(
                f"warning: the sandbox may hide the targets of copied links, such as {', '.join(links[:3])}."
                f" List the targets in `read` under [sandbox] in {FILE}"
            )
        if failure.in_setup and _STALE_LOCK.search(failure.output):
            raise InvalidRequest(
                f"no agent was started: {failure.output}\nUpdate the lock file on {target} and commit it. To"
                f" accept stale lock files, remove `--locked` from `setup` in {FILE} (uv: use `--frozen`)"
            )
        if failure.in_setup:
            raise InvalidRequest(
                f"no agent was started: {failure.output}{failure.hint}\n"
                f"Fix `setup` under [workspace] in {FILE}."
                f" The setup command runs in a fresh worktree of {target}, without your uncommitted or"
                " ignored files. To include ignored files, list them in the `copy` setting"
            )
        shortened = replace(failure, output=last_lines(failure.output, OUTPUT_CHARS_MAX))
        text = "\n".join(
            filter(None, (shortened.describe(target) + failure.hint, self._likely_cause(failure)))
        )
        if self._repository.landing.preflight == "require":
            raise InvalidRequest(
                f"{text}\nNo agent was started. If the tests pass in your checkout, correct `setup` under"
                " [workspace] or `check` under [landing]."
                f' To start anyway, set preflight = "warn" under [landing] in {FILE}'
            )
        self._say(
            f"warning: {text}\nAgents start anyway, because a task may be meant to fix this."
            " Only work that makes the check pass can land"
        )

    def _likely_cause(self, failure: CheckFailure) -> str | None:
        """Return advice if the user's `check` command seems to fail because of how it is run, or else None.

        Examples are a timeout that is too short and dependencies that are missing from a fresh worktree.
        """
        if failure.code is None:
            return f"If the check needs more time, raise timeout_seconds under [landing] in {FILE}."
        if failure.cannot_run or _MISSING_DEPENDENCY.search(failure.output):
            remedy = (
                'Install them with a `setup` command, such as setup = "npm ci" or setup = "uv sync"'
                if self._workspaces.settings.setup is None
                else "Make sure that `setup` installs all that the check needs"
            )
            return (
                "The check runs in a fresh worktree, without ignored files such as .venv, node_modules or"
                f" .env. {remedy}, or list files in `copy`, under [workspace] in {FILE}."
            )
        if missing := included_files.left_out(self._repository.checkout, self._workspaces.settings):
            return (
                f"The check runs without your {', '.join(missing)}. If it needs that, and agents may read it,"
                f" add it to `copy` under [workspace] in {FILE}."
            )
        if self._repository.checkout.git.run("--no-optional-locks", "status", "--porcelain", "-uno"):
            return "The check runs on the committed files only, without your uncommitted changes."
        return None
