"""Test the repository before `tessera up` starts any agent.

Make sure that the target branch is the one that unfinished work is meant for. Then fetch it, try signing a
commit, and verify the setup, the check and the hooks.

The *check* is the project's test command. Work *lands* when it is merged into the target branch.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import msgspec

from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.system.disk_writes import atomic_write
from tessera.landing.lifecycle import team_tasks
from tessera.landing.lifecycle.team_tasks import read_title, tasks_in
from tessera.library import Tessera
from tessera.repository.blockers import Blocked
from tessera.repository.checks import results
from tessera.repository.checks.checker import Checker
from tessera.repository.config import FILE
from tessera.repository.git.checkout import HEADS, TAKE_OVER_PREFIX
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.git.state_directory import visible_part
from tessera.repository.git.worktree import SIGNING_SECONDS
from tessera.repository.message_levels import Detail, step
from tessera.repository.processes import known_secrets
from tessera.repository.runners.outcomes import Status
from tessera.repository.worker_spec import WorkerSpec
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents import review_setup
from tessera.team.started.records import AGREEMENT, Verification
from tessera.team.supervisor.processes import Signals
from tessera.team.verification.verifier import Verifier, obstacle_in
from tessera.worker import Stopped

SILENT_SECONDS_MAX: Final = 2  # before a terminal shows why no agent has started yet
_TARGETS_FILE: Final = "targets.json"  # in the state directory


class Agreement(NamedTuple):
    """How the user agrees to tests that already fail: with a flag, or else by answering a question."""

    is_given: bool = False
    ask: Callable[[str], bool] = lambda _: False


class Preflight:
    """The checks that `tessera up` runs once, before it starts any process."""

    def __init__(
        self, spec: WorkerSpec, workspaces: Workspaces, agreement: Agreement, say: Callable[[str], object]
    ) -> None:
        self._spec = spec
        self._repository = workspaces.repository
        self._workspaces = workspaces
        self._accepts_failures, self._ask = agreement
        self._say = say
        self._runtime = workspaces.repository.runtime

    def run(self, signals: Signals) -> bool:
        """Run the checks. Return True if agents may start, or False if a signal interrupted the checks.

        Raise `InvalidRequest`, with the cause and the fix, for a problem that would prevent every merge.
        """
        try:
            with signals.interrupting():
                commit = self._fetch()
                self._describe_landing(commit)
            if self._repository.landing.preflight != "skip":
                self._check(commit, signals)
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
        self._describe_default_review()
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

    def _describe_default_review(self) -> None:
        review = self._spec.review
        blocks = [block for block in self._spec.reviewers.values() if block.program]
        if blocks and review.by_default and not review.agent:
            self._say(
                f"review: {review_setup.describe_default_review(blocks, os.environ)}."
                f" To turn it off, set by_default = false under [review] in {FILE}"
            )

    def _check(self, commit: str, signals: Signals) -> None:
        """Verify `commit`, unless its files have a result with which agents may start."""
        repository = self._repository
        landing = repository.landing
        target = repository.target
        stored = Checker(repository, self._workspaces).stored(commit)
        agreed = results.read_known_failures(repository.clone.state).agreed
        if stored and stored.parts and not stored.failure:
            self._say(Detail(f"preflight: skipped, because this commit of {target} has passed before"))
            return
        text = f"preflight: creating a fresh worktree of {target}"
        short = f"preflight: checking {target} before any agent starts"
        started_us = self._runtime.elapsed_us()
        secrets = known_secrets.of_worker(self._spec, self._runtime)
        # The digest of the settings is empty, because this verification is not saved.
        verifier = Verifier(self._workspaces, "", secrets, self._say, signals.any_arrived, label="preflight")
        with step(self._say, text, short, SILENT_SECONDS_MAX):
            verification = verifier.run(
                commit,
                lambda earlier: (
                    not obstacle_in(earlier)
                    and (self._accepts_failures or agreed.issuperset(earlier.named(Status.FAILED)))
                ),
            )
        if verification.obstacle:
            self._explain(verification)
        elif verification.failing:
            self._agree_to_failures(verification, agreed, signals)
        elif not landing.check:
            self._say(
                "warning: nothing was tested, so a person approves each change unless CI checks it: set"
                f' `check` under [landing] in {FILE}, to "true" if there are no tests'
            )
        elif landing.tests:
            seconds = (self._runtime.elapsed_us() - started_us) / SECOND_US
            self._say(Detail(f"preflight: passed in {seconds:.0f} s"))
            if not verification.is_clean:
                self._say(verification.describe())

    def _explain(self, outcome: Verification) -> None:
        """Raise `InvalidRequest` if the setup fails, or a required check cannot run. Otherwise warn."""
        is_required = self._repository.landing.preflight == "require"
        if outcome.hosts and not is_required:
            outlook = "Agents start anyway. The first task that needs these hosts asks you"
        elif outcome.has_failed_setup:
            raise InvalidRequest(
                f"no agent was started: {outcome.describe()}\nFix that command under [workspace] in {FILE}."
            )
        elif outcome.has_failed_hook:
            outlook = "Agents start anyway, but their work may then wait for this hook"
        elif is_required:
            raise InvalidRequest(
                f"{outcome.describe()}\nNo agent was started. If the tests pass in your checkout, correct"
                " `setup` under [workspace] or `check` under [landing]."
                f' To start anyway, set preflight = "warn" under [landing] in {FILE}'
            )
        else:
            outlook = (
                "Agents start anyway, because a task may be meant to fix this."
                " Only work that makes the check pass can land"
            )
        self._say(f"warning: {outcome.describe()}\n{outlook}")

    def _agree_to_failures(
        self, verification: Verification, agreed: frozenset[str], signals: Signals
    ) -> None:
        """Raise `InvalidRequest` if the preflight is required, and the user does not accept the failures."""
        self._say(f"warning: {verification.describe()}")
        with signals.interrupting():
            if agreed.issuperset(verification.failing) or self._accepts_failures:
                results.accept_failures(self._repository.clone.state, verification.failing)
            elif self._repository.landing.preflight != "require":
                self._say("You are asked before a change lands while these tests fail")
            elif self._ask(AGREEMENT):
                results.accept_failures(self._repository.clone.state, verification.failing)
            else:
                raise InvalidRequest(
                    "no agent was started, because tests already fail. To let changes land if no other test"
                    " fails, run again with --accept-failures"
                )


class _Run(msgspec.Struct, frozen=True):
    """The last run of `tessera up` on a queue."""

    target: str
    stopped_at: str | None  # by the store's clock; None while it runs, and after a crash


def record_target(repository: Repository, queues: Sequence[str], stopped_at: str | None = None) -> None:
    """Record that the tasks in `queues` are meant for the current target, unless added after `stopped_at`."""
    runs = _read_targets(repository) | dict.fromkeys(queues, _Run(repository.target, stopped_at))
    with atomic_write(repository.clone.state / _TARGETS_FILE) as file:
        file.write(msgspec.json.encode(runs))


def require_same_target(store: Tessera, repository: Repository, queues: Sequence[str]) -> None:
    """Raise `InvalidRequest` if `into` is not set, and unfinished work is meant for another branch.

    Without `into`, the target is the checked-out branch. A restart on another branch would then land the
    work there, and might push that branch.
    """
    target = repository.target
    git = repository.checkout.git
    if target.startswith(TAKE_OVER_PREFIX):
        raise InvalidRequest(
            f"no agent was started, because work would land in {target}, which you have taken over. Switch"
            f" back to the target branch, or set `into` under [landing] in {FILE}"
        )
    for queue, run in () if repository.landing.into else _read_targets(repository).items():
        if queue not in queues or run.target == target or not (task_id := _unfinished(store, queue, run)):
            continue
        exists = git.resolve(HEADS + run.target) is not None
        reflog = git.text("log", "--walk-reflogs", "--format=%gs", HEADS + target, "--")
        if not exists and f"renamed {HEADS}{run.target} to " in reflog:
            continue
        back = f"run `git switch {shlex.quote(run.target)}`" if exists else "restore that branch"
        raise InvalidRequest(
            f"no agent was started, because {target} is checked out, but unfinished work is meant for"
            f' {run.target}, such as "{read_title(store, task_id)}". To continue it there, {back}.'
            f' To land it in {target} instead, set into = "{target}" under [landing] in {FILE}'
        )


def _unfinished(store: Tessera, queue: str, run: _Run) -> str | None:
    """Return the id of a task that `run` left unfinished, or that was retried since."""
    for name in (queue, team_tasks.queue_for(queue)):
        for state in ("leased", "ready", "waiting"):
            for task in tasks_in(store, name, state):
                if run.stopped_at is None or task.created_at <= run.stopped_at or task.requeued_from:
                    return task.task_id
    return None


def _read_targets(repository: Repository) -> dict[str, _Run]:
    try:
        return msgspec.json.decode(
            (repository.clone.state / _TARGETS_FILE).read_bytes(), type=dict[str, _Run]
        )
    except (FileNotFoundError, msgspec.DecodeError):
        return {}
