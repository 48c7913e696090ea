"""Move the target branch to commits that passed the check, and notice when others have moved it.

Each move, called an *advance*, is recorded just before it happens. After a crash, git history cannot show
whether Tessera made a merge commit, or which check command passed. The record supplies both facts.

The record is in the checkpoint of the change's task. There are three destinations:
the user's local branch, their uncommitted files, and a branch on the remote. `TargetWatch` notices when the
target changes during a run of the check (the project's test command).
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Final

import msgspec

from tessera.changes.change import Work
from tessera.changes.problems import Kind
from tessera.changes.stored import Advance
from tessera.core.errors import StaleLease
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.landing import uncommitted
from tessera.landing.lifecycle import checkpoint
from tessera.landing.merging.merge_commits import History
from tessera.queue import cancel
from tessera.repository.blockers import Blocked
from tessera.repository.checks.checker import Checker
from tessera.repository.config import Workspace
from tessera.repository.git import checkout_recovery
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.checkout_formats import HiddenContent
from tessera.repository.git.command import Git, GitError, GitKilled
from tessera.repository.git.remote import PushRejected, Remote
from tessera.repository.git.repository import Repository
from tessera.repository.git.target_branch import TargetBranch, UncommittedFiles
from tessera.repository.message_levels import Detail
from tessera.repository.workspace.workspaces import Workspaces
from tessera.worker import Context, Failed, Stopped

LOCAL_POLL_SECONDS: Final = 1.0
REMOTE_POLL_SECONDS: Final = 20.0
QUIET_SECONDS_MAX: Final = 60.0
WAKE_SECONDS: Final = 0.2
FILES_BYTES_MAX: Final = 2_000  # as JSON, so that they fit into the checkpoint beside a review
_ADVANCE_KEY: Final = "advance"


@dataclass(frozen=True)
class Base:
    """A snapshot of the target branch, on which a batch of merges is built."""

    commit: str  # what to build on; with a remote, this includes the user's unpushed commits
    tip: str | None  # where the destination's branch is; None if the remote does not have the branch yet


class Destination:
    """Delivers merged commits to the target branch in the user's local repository."""

    pushed_to: str | None = None

    def __init__(self, repository: Repository, say: Callable[[str], object]) -> None:
        self._repository = repository
        self._branch = TargetBranch(
            repository.checkout, repository.clone, repository.branch, repository.runtime
        )
        self._say = say

    def base(self) -> Base:
        """Return the target branch's current commit, on which the next merges are built.

        `RemoteDestination` overrides this, and raises `Blocked` if, for example, the remote is unreachable.
        """
        self.recover()
        commit = self._repository.local_target()
        return Base(commit, commit)

    def recover(self, context: Context | None = None) -> None:
        """Undo an interrupted update of the user's checkout, or raise `Blocked` if it stays incomplete.

        An answer to that problem on the landing `context` lets the user keep their files as they are.
        """
        questions = context.handover.questions if context else ()
        answered = [each.question for each in questions if each.answered_at and not each.withdrawn_at]
        checkout_recovery.recover(self._repository.checkout, self._repository.runtime, answered)

    def require_clear(
        self, before: str, after: str, removed: Collection[str], agreed: Collection[str] = ()
    ) -> None:
        """Raise `Blocked` if moving from `before` to `after` would overwrite the user's local changes."""
        self._branch.require_clear(before, after, removed, agreed)

    def advance(
        self, base: Base, commit: str, removed: Collection[str], agreed: Collection[str] = ()
    ) -> bool:
        """Fast-forward the target branch from `base` to `commit`, which has passed the check.

        Return False if the branch has moved since `base`, or if the user has edited an affected file.
        `removed` are the files that agents have deleted, and not merely stopped tracking. `agreed` are those
        that the user allows to lose content that git does not see.
        """
        try:
            return self._branch.fast_forward(base.commit, commit, removed, agreed)
        except Blocked:
            try:
                self.require_clear(base.commit, commit, removed, agreed)
            except Blocked:
                # The user edited a file during the check. Merging again finds the affected branch.
                return False
            raise

    def forget(self, works: Sequence[Work]) -> None:
        """Clean up on the remote after `works` are merged. Without a remote, this does nothing."""

    def sync_checkout(self) -> None:
        """Fast-forward the user's branch to the remote's. Without a remote, this does nothing."""

    def refresh(self) -> None:
        """Bring the target up to date, if `base` does not read it every time."""

    def undo_command(self, commit: str) -> str:
        """Return the command that undoes a landing, or "" if git's usual commands do."""
        return ""


class FilesDestination(Destination):
    """Applies merged commits to the user's uncommitted files.

    Its base is renewed only for a new landing, or if a file that would be replaced has changed. Otherwise a
    user who keeps saving other files would outdate every check.
    """

    _branch: UncommittedFiles

    def __init__(self, repository: Repository, say: Callable[[str], object]) -> None:
        super().__init__(repository, say)
        self._branch = UncommittedFiles(
            repository.checkout, repository.clone, repository.branch, repository.runtime
        )

    def refresh(self) -> None:
        """Take a new snapshot of the user's files."""
        uncommitted.update_target(self._repository)

    def require_clear(
        self, before: str, after: str, removed: Collection[str], agreed: Collection[str] = ()
    ) -> None:
        """Raise `Stopped` if the merge must be redone, or `Blocked` if a file is in the way for good."""
        try:
            self._branch.require_clear(before, after, removed, agreed)
        except Blocked:
            if self._is_outdated(before, after):
                raise Stopped from None
            raise

    def advance(
        self, base: Base, commit: str, removed: Collection[str], agreed: Collection[str] = ()
    ) -> bool:
        """Write the files that differ in `commit`. Return False if the merge must be redone."""
        try:
            is_applied = self._branch.fast_forward(base.commit, commit, removed, agreed)
        except Blocked:
            if self._is_outdated(base.commit, commit):
                return False
            raise
        try:
            self.refresh()
        except (Blocked, GitError, GitKilled):
            if not is_applied:
                raise
        return is_applied

    def undo_command(self, commit: str) -> str:
        """Return the command that takes a landing out of the user's files."""
        return self._branch.undo_command(commit)

    def _is_outdated(self, before: str, after: str) -> bool:
        git = self._repository.clone.git
        self.refresh()
        edited = git.changed_files(before, self._repository.local_target())
        return not set(edited).isdisjoint(git.changed_files(before, after))


class RemoteDestination(Destination):
    """Delivers merged commits by pushing them to the target branch on the remote.

    The user's local branch is fast-forwarded when possible.
    """

    def __init__(self, repository: Repository, remote: Remote, say: Callable[[str], object]) -> None:
        super().__init__(repository, say)
        self._remote = remote
        self._name = f"{repository.target} on {remote.label}"
        self._merged: dict[tuple[str, str], str] = {}  # the last merge of the remote and the local branch
        self._last_warning = ""
        self._has_named_hook = False
        self.pushed_to = remote.label

    def base(self) -> Base:
        """Fetch the remote's target branch, and return the commit on which to build the next merges.

        With pull requests, this is the remote's tip. Otherwise it also includes the user's unpushed commits,
        through a merge commit if the branches have diverged.
        """
        repository = self._repository
        target = self._repository.target
        self.recover()
        local = repository.local_target()  # first, so that a concurrent landing cannot make it look ahead
        tip = self._fetch()
        git = repository.clone.git
        if tip is not None and repository.uses_pull_requests:
            return Base(tip, tip)
        if tip is None or repository.replaces_remote(local, tip):
            return Base(local, tip)
        if git.is_ancestor(local, tip) or self._remote.last_dropped_commit(target, local, tip):
            return Base(tip, tip)
        return Base(local if git.is_ancestor(tip, local) else self._merge(tip, local), tip)

    def require_clear(
        self, before: str, after: str, removed: Collection[str], agreed: Collection[str] = ()
    ) -> None:
        """Raise `Blocked` if the user has to push first. A push cannot overwrite uncommitted changes."""
        self._remote.require_hook_can_run(after)

    def advance(
        self, base: Base, commit: str, removed: Collection[str], agreed: Collection[str] = ()
    ) -> bool:
        """Push `commit`, which has passed the check command, to the remote's target branch.

        Return False if the target branch has changed since `base`, so the merge must be redone. Raise
        `Failed` if the remote rejects the push for another reason, such as branch protection. Raise `Blocked`
        if the remote is unreachable.
        """
        if base.commit != base.tip and self.base() != base:  # the user may have withdrawn an unpushed commit
            return False
        if not self._has_named_hook and self._remote.skips_hook():
            self._has_named_hook = True
            self._say(
                "warning: your pre-push hook does not run on agents' commits, because it could execute their"
                " files outside the sandbox. Add its commands to `check` under [landing]"
            )
        try:
            self._remote.push(commit, self._repository.target, replacing=base.tip)
        except GitError as error:
            tip = self._fetch()
            if tip == base.tip and isinstance(error, PushRejected):
                raise Failed(
                    f"the push to {self._name} was rejected, so nothing has landed:\n{error}\n"
                    "If the branch is protected, land through pull requests: add [forge.pull_requests] to"
                    ' swarm.toml. Or choose another branch, such as `into = "agents"` under [landing].'
                    " Then run `tessera retry` to retry the failed merges."
                ) from error
            if tip == base.tip:
                raise Blocked(Kind.REMOTE, f"cannot push to {self._name}: {error}") from error
            if tip is None or not self._repository.clone.git.is_ancestor(commit, tip):
                return False
        self._follow(commit, removed)
        return True

    def forget(self, works: Sequence[Work]) -> None:
        """Delete the temporary refs that made the commits in `works` available on the remote."""
        self._remote.delete_work({commit for work in works for commit in (work.commit, *work.includes)})

    def sync_checkout(self) -> None:
        """Fetch, and fast-forward the user's branch if possible."""
        try:
            if tip := self._fetch():
                self._follow(tip)
        except Blocked as blocked:
            self._say(f"warning: {blocked}")

    def _fetch(self) -> str | None:
        try:
            return self._remote.fetch(self._repository.target)
        except GitError as error:
            raise Blocked(Kind.REMOTE, f"cannot fetch {self._name}: {error}") from error

    def _follow(self, tip: str, removed: Collection[str] = ()) -> None:
        """Fast-forward the user's branch to `tip`, or print a warning if that is not possible.

        The same warning is not printed twice in a row.
        """
        try:
            warning = self._fast_forward(tip, removed)
        except (Blocked, GitError, GitKilled) as error:  # the work has landed nevertheless
            warning = str(error)
        if warning is not None and warning != self._last_warning:
            self._say(f"your {self._repository.target} was not updated: {warning}")
        self._last_warning = warning or ""

    def _fast_forward(self, tip: str, removed: Collection[str]) -> str | None:
        """Fast-forward the user's branch, or return why that is not possible and what the user can do."""
        repository = self._repository
        target = self._repository.target
        remote = self._remote
        self.recover()
        local = repository.local_target()
        git = repository.checkout.git
        if git.is_ancestor(tip, local):
            return None
        if repository.uses_pull_requests and not git.is_ancestor(local, tip):
            return f"it has unpushed commits. Run: git pull --rebase {remote.argument} {target}"
        if repository.replaces_remote(local, tip):
            return "you have rewritten it, so the next landing replaces the remote's branch"
        if not git.is_ancestor(local, tip):
            if dropped := remote.last_dropped_commit(target, local, tip):
                return remote.explain_dropped_commit(target, dropped)
            return f"it has unpushed commits, {remote.fate_of_own_commits()}"
        try:
            if not self._branch.fast_forward(local, tip, removed):
                return f"it has moved. Run: git pull --rebase {remote.argument} {target}"
        except HiddenContent as hidden:
            return f"{hidden.loss}: keep a copy. Then run: git pull {remote.argument} {target}"
        except Blocked as blocked:
            return f"{blocked}. Then run: git pull {remote.argument} {target}"
        remote.track(target, tip)
        return None

    def _merge(self, tip: str, local: str) -> str:
        """Merge the user's unpushed commit `local` into the remote's `tip`, and return the merge commit."""
        repository = self._repository
        target = self._repository.target
        if (tip, local) not in self._merged:
            checker = Checker(repository, Workspaces(repository, Workspace(), self._say))
            with checker.worktree(tip) as worktree:
                if conflicts := worktree.merge(local):
                    raise Blocked(
                        Kind.CHECKOUT,
                        f"your unpushed commits conflict with {self._name} in these files:"
                        f" {', '.join(conflicts)}."
                        f" On {target}, run: git pull --rebase {self._remote.argument} {target}",
                    )
                tree = worktree.git.text("write-tree")
            message = f"Merge local commits into {target}\n"
            self._merged = {(tip, local): History(repository, self._say).commit(tree, [tip, local], message)}
        return self._merged[tip, local]


def for_repository(repository: Repository, say: Callable[[str], object]) -> Destination:
    """Return the `Destination` for merged commits: the remote if one is configured, else local."""
    if repository.remote is None:
        return (FilesDestination if repository.is_uncommitted else Destination)(repository, say)
    return RemoteDestination(repository, repository.remote, say)


class TargetWatch:
    """Watches the target's files, and delays the next check while they keep changing."""

    def __init__(self, repository: Repository, say: Callable[[str], object], runtime: Runtime) -> None:
        self._repository = repository
        self._say = say
        self._runtime = runtime
        self._losses = 0  # the checks in a row that a change has outdated
        self.quiet_seconds = 0.0  # how long the target must stay unchanged before the next check

    @contextmanager
    def watching(self, base: Base) -> Iterator[Callable[[], bool]]:
        """Yield a function that returns True once the target has other files than at `base`."""
        changed = threading.Event()
        finished = threading.Event()

        def poll() -> None:
            while not finished.wait(REMOTE_POLL_SECONDS if self._repository.remote else LOCAL_POLL_SECONDS):
                with suppress(Blocked, GitError, GitKilled, OSError):  # the landing itself reports these
                    if self._has_changed(base):
                        changed.set()

        thread = threading.Thread(target=poll, name="target-watch", daemon=True)
        thread.start()
        try:
            yield changed.is_set
        finally:
            finished.set()
            thread.join()

    def outdated(self, seconds: float) -> None:
        """Report that a change of the target has outdated a check after `seconds`."""
        target = self._repository.target
        self._losses += 1
        self._say(Detail(f"{target} has changed: merging and checking again"))
        if self._losses > 1:
            self.quiet_seconds = min(2 * seconds, QUIET_SECONDS_MAX)
            self._say(
                f"warning: nothing can land while {target} changes faster than the check runs. Pause your"
                " commits, work on another branch, or set `into` under [landing] to a branch for the agents"
            )

    def landed(self) -> None:
        """Record that a check has finished in time."""
        self._losses = 0

    def wait_for_quiet(self, base: Base, should_stop: Callable[[], bool]) -> None:
        """Wait for `quiet_seconds`, and then set it to 0. Return early if the target changes from `base`."""
        until_us = self._runtime.elapsed_us() + self.quiet_seconds * SECOND_US
        with self.watching(base) as has_changed:
            while self._runtime.elapsed_us() < until_us:
                if has_changed() or should_stop():
                    return
                self._runtime.sleep(WAKE_SECONDS)
        self.quiet_seconds = 0

    def _has_changed(self, base: Base) -> bool:
        repository = self._repository
        git = self._repository.clone.git
        if repository.remote:
            tip = repository.remote.fetch(repository.target)
        else:
            tip = repository.checkout.git.resolve(HEADS + repository.target)
        known = {base.commit, base.tip or base.commit}
        if tip is None or tip in known:
            return False
        return repository.clone.import_commit(tip) and git.tree(tip) not in map(git.tree, known)


def with_files(git: Git, advance: Advance) -> Advance:
    """Add the files that a merge changes. They differ from the agent's if the target has changed them too."""
    names = git.changed_files(advance.base, advance.commit)
    files = [os.fsencode(name).decode(errors="replace") for name in names]
    while len(msgspec.json.encode(files)) > FILES_BYTES_MAX:
        files = files[: len(files) * 3 // 4]
    return msgspec.structs.replace(advance, file_count=len(names), files=tuple(files))


def save_advance(context: Context, advance: Advance) -> None:
    """Record that the target branch is about to move to `advance.commit`.

    The record is stored in the task's checkpoint, so it survives a crash. Do nothing if the
    task's lease is lost.
    """
    with suppress(StaleLease):
        checkpoint.save(context, _ADVANCE_KEY, advance)


def read_advance(context: Context) -> Advance | None:
    """Return the record that this round last saved before moving the target branch, or None."""
    return msgspec.convert(checkpoint.read(context, _ADVANCE_KEY), Advance | None)


def announce_move(context: Context, commit: str) -> bool:
    """Make it too late to cancel a landing. Return False if its lease has ended, so that it must not land."""
    lease = context.lease
    try:
        checkpoint.save(context, cancel.KEY, cancel.Move(lease.task_id, lease.attempts, commit))
    except StaleLease:
        return False
    return True


def retract_moves(contexts: Iterable[Context]) -> None:
    """Allow landings to be cancelled again, because the target branch has not moved."""
    for context in contexts:
        with suppress(StaleLease):
            checkpoint.save(context, cancel.KEY, None)
