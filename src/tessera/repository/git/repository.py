"""A team's entry point to git: the user's checkout, Tessera's private clone and the remote.

The *target* is the branch from which tasks start, and into which their work is merged. `landing` is the
section of `swarm.toml` about that. A change's `Merge` can name its own target, even the user's uncommitted
files, and `toward` returns the repository for that.
"""

from __future__ import annotations

import copy
import os
import shutil
from collections.abc import Callable, Mapping
from pathlib import Path

from msgspec.structs import replace

from tessera.changes.assignments import Merge
from tessera.changes.git_history import reflog
from tessera.changes.git_history.reader import Reader
from tessera.changes.problems import Kind
from tessera.changes.stored import UNCOMMITTED
from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime
from tessera.repository.blockers import Blocked
from tessera.repository.config import FILE, Forge, Landing, forge_of, is_judged_on_forge, uses_pull_requests
from tessera.repository.forges import tokens
from tessera.repository.git import remote, target_branch, worktrees
from tessera.repository.git.branches import Branches
from tessera.repository.git.checkout import HEADS, Checkout
from tessera.repository.git.clone import Clone
from tessera.repository.git.command import DISK_FULL, GitError
from tessera.repository.git.remote import Remote
from tessera.repository.git.worktrees import Worktrees


class Repository:
    """A team's access to git: the user's checkout, Tessera's own clone, and the remote, if any.

    `branches` and `worktrees` manage the agents' branches and worktrees.
    """

    def __init__(
        self,
        checkout: Checkout | Path,
        runtime: Runtime,
        landing: Landing | None = None,
        say: Callable[[str], object] = lambda _: None,
        forge: Forge | None = None,
    ) -> None:
        """Open a checkout, or the one that contains a path, and create its private clone if necessary.

        `say` receives messages for the user. `forge` is the hosting service, whose credentials are hidden
        from agents. By default it is read from `swarm.toml`.

        Raise `InvalidRequest` if the checkout is unusable.
        """
        self.landing = landing or Landing()
        self.uses_pull_requests = uses_pull_requests(forge)  # then unpushed commits are never used
        self.runtime = runtime
        self.checkout = checkout = Checkout(checkout, runtime) if isinstance(checkout, Path) else checkout
        self.root = checkout.root
        self.is_judged_on_forge = is_judged_on_forge(forge)
        self._forge = forge or forge_of(self.root)
        if self._forge is not None:
            remote.require_token_command_outside(self._forge, self.root)
        self.signs = checkout.signs(self.landing.sign)
        try:
            self.clone = clone = Clone(checkout, runtime, say, hides_credentials=self._forge is not None)
            self.branches = Branches(checkout, clone)
            self.worktrees = Worktrees(clone, self.branches, say, self.signs, self.landing.max_file_mb)
            worktrees.adopt_legacy_worktrees(checkout, clone, self.worktrees)
        except (GitError, OSError) as error:
            problem = f"cannot create the private clone in which agents work: {error}"
            if self.is_disk_full(error):
                problem += ". Free some disk space, or set XDG_STATE_HOME to a directory on another disk"
            elif isinstance(error, OSError):
                problem += ". Make that directory writable, or set XDG_STATE_HOME to another one"
            raise InvalidRequest(problem) from error
        self.remote = Remote(checkout, clone, self.landing.push, self._forge) if self.landing.push else None
        self.lands_elsewhere = False  # True if this machine may have no merge queue for its finished work
        self.is_uncommitted = False  # True if the target is the user's files, and not their branch
        self._base = ""  # of a target that Tessera has created
        self._branch = self.landing.into
        # What the user can do if the target branch is gone
        self._without_target = f"restart with another branch as `into` under [landing] in {FILE}"

    def toward(self, merge: Merge) -> Repository:
        """Return the repository as a change sees it. One that names its own target has no remote.

        A target that has been renamed since the change was added is followed.
        """
        if not merge.target:
            return self
        target = reflog.current_name(Reader(self.checkout.git_dir), merge.target, merge.last_rename)
        local = copy.copy(self)
        local.landing = replace(self.landing, into=target, push=None, force=False, tick=False)
        local.remote = None
        local.uses_pull_requests = False
        local._branch = target
        local._base = merge.base
        local._without_target = "have the lead move the task with `tell`"
        if merge.is_uncommitted:
            local.is_uncommitted = True
            local.landing = replace(local.landing, strategy="squash", sign=False)
            local.signs = False
        return local

    @property
    def target(self) -> str:
        """The name of the target: that of `branch`, with a remark if it stands for the uncommitted files."""
        return self.branch + (UNCOMMITTED if self.is_uncommitted else "")

    @property
    def branch(self) -> str:
        """The target branch: tasks start from it and are merged into it.

        The default is the branch that is checked out when this is first read.
        """
        self._branch = self._branch or self.checkout.current_branch()
        return self._branch

    @property
    def parent_branch(self) -> str:
        """The branch from which the target comes, and whose failing tests it is expected to share."""
        return self._base or self.branch

    @property
    def chosen_parent(self) -> str | None:
        """`parent_branch`, or None if no branch has been chosen, as for a snapshot of a detached HEAD."""
        return self._base or self._branch

    def without_tokens(self, env: Mapping[str, str]) -> dict[str, str]:
        """Return an environment without the forge's token, for a process that an agent controls."""
        return tokens.removed(self._forge, env, os.environ)

    def create_target(self) -> bool:
        """Create the target branch if it is missing, from the remote's branch or else from HEAD.

        Return True if the branch was created.
        """
        git = self.checkout.git
        ref = HEADS + self.target
        if git.resolve(ref) is not None:
            return False
        try:
            start = self.remote.fetch(self.target) if self.remote else None
            git.run("update-ref", ref, start or self.checkout.commit_of("HEAD"), "")
        except GitError as error:
            raise InvalidRequest(f"cannot create the branch {self.target!r}: {error}") from None
        return True

    def local_target(self) -> str:
        """Return the commit of the target branch in the user's repository, and copy it to the clone.

        For uncommitted files, return their latest snapshot. Raise `Blocked` if the branch has been renamed
        or deleted.
        """
        snapshot = self.is_uncommitted and self.clone.git.resolve(target_branch.snapshot_ref(self.branch))
        if snapshot:
            return snapshot
        try:
            commit = self.checkout.commit_of(self.branch)
        except InvalidRequest:
            raise Blocked(
                Kind.SETUP,
                f"the target branch {self.branch} no longer exists in {self.root}. Restore it, or"
                f" {self._without_target}",
            ) from None
        self.clone.import_commit(commit)
        return commit

    def starting_point(self) -> str:
        """Fetch, and return the commit from which a new task starts.

        This is normally the tip of the remote's target branch. The local tip is used if there is no remote.
        Unless pull requests are in use, it is also used when the local branch is ahead.

        Raise `GitError` if the remote is unreachable.
        """
        remote = self.remote.fetch(self.target) if self.remote else None
        local = self.local_target()
        if remote is not None and self.uses_pull_requests:
            return remote
        if remote is None or self.replaces_remote(local, remote):
            return local
        assert self.remote is not None
        is_ahead = self.clone.git.is_ancestor(remote, local)
        has_dropped = is_ahead and self.remote.last_dropped_commit(self.target, local, remote)
        return local if is_ahead and not has_dropped else remote

    def replaces_remote(self, local: str, remote: str) -> bool:
        """Return True if the local target branch should be force-pushed over the remote branch.

        This needs `force = true` under `[landing]`. Every commit on the remote branch must also have been on
        the local branch at some time, so that no one else's work is lost.
        """
        git = self.checkout.git
        return self.landing.force and not git.is_ancestor(remote, local) and self.was_in_target(remote)

    def was_in_target(self, commit: str) -> bool:
        """Return True if the reflog shows that the local target branch has contained `commit`."""
        git = self.checkout.git
        if git.resolve(commit) is None:
            return False
        former = git.text("rev-list", "--walk-reflogs", HEADS + self.branch, "--").split()
        excluded = "".join(f"^{tip}\n" for tip in former).encode()
        return not git.run("rev-list", "-1", "--stdin", commit, stdin=excluded)

    def obtain(self, commit: str) -> bool:
        """Fetch `commit` into Tessera's private clone, from the user's repository or the remote.

        Return False if the commit is not found.
        """
        if not commit.isalnum():  # it comes from the store, and must not be taken for an option
            return False
        return self.clone.import_commit(commit) or (
            self.remote is not None and self.remote.fetch_work(commit)
        )

    def remove_stale_locks(self) -> None:
        """Remove the lock files that Tessera's git commands left behind when they were killed."""
        self.checkout.remove_stale_locks()
        self.clone.remove_stale_locks()

    @staticmethod
    def is_disk_full(error: Exception) -> bool:
        """Return True if an error of git or of the operating system reports a full disk."""
        return bool(DISK_FULL.search(str(error)))

    def explain_worktree_error(self, error: Exception) -> str:
        """Describe a failure to create or write a worktree, and what to do about it."""
        state = self.clone.areas[0]
        if self.is_disk_full(error):
            free_mb = shutil.disk_usage(state).free / 1e6
            return (
                f"the disk is full ({free_mb:,.0f} MB free in {state}): {error}\n"
                "Free some space, or set XDG_STATE_HOME to a directory on another disk."
            )
        return f"cannot create a worktree in {state}: {error}"
