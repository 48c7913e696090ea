"""Manage task branches, which start in the private clone and are later copied to the user's repo."""

from __future__ import annotations

from contextlib import suppress

from tessera.repository.git.checkout import BRANCH_PREFIXES, HEADS, TASK_BRANCHES, Checkout
from tessera.repository.git.clone import Clone
from tessera.repository.git.command import GitError


class Branches:
    """The branches named `tessera/TASK/ATTEMPT`, in the user's repository and in the private clone."""

    def __init__(self, checkout: Checkout, clone: Clone) -> None:
        self._checkout = checkout
        self._clone = clone

    def prefix(self) -> str:
        """Return the prefix for new task branches, normally `tessera/`.

        If a branch named `tessera` exists, git forbids that prefix, so `tessera-agents/` is used.
        """
        usual, alternative = BRANCH_PREFIXES
        conflicting = HEADS + usual.rstrip("/")
        is_taken = any(git.resolve(conflicting) for git in (self._checkout.git, self._clone.git))
        return alternative if is_taken else usual

    @staticmethod
    def is_task_branch(branch: str) -> bool:
        """Return True if `branch` is named like a task branch, such as `tessera/TASK/1`."""
        return branch.startswith(BRANCH_PREFIXES)

    def of_task(self, name: str) -> dict[str, str]:
        """Return `{branch: tip commit}` for every attempt at a task, oldest first.

        `name` is the task's id as it appears in branch names.
        """
        patterns = [f"{prefix}{name}/" for prefix in TASK_BRANCHES]
        refs = self._clone.git.refs(*patterns) | self._checkout.git.refs(*patterns)
        return {ref.removeprefix(HEADS): refs[ref] for ref in sorted(refs, key=lambda ref: (len(ref), ref))}

    def contain(self, commit: str) -> bool:
        """Return True if any branch or other ref in the user's repository contains `commit`."""
        git = self._checkout.git
        return git.resolve(commit) is not None and bool(git.refs("--count=1", f"--contains={commit}"))

    def publish(self, branch: str, commit: str) -> str:
        """Copy `commit` from Tessera's private clone to `branch` in the user's repository.

        Return the name of the branch. If the user has checked out `branch` or committed on it, a new branch
        with a suffix is created instead.
        """
        git = self._checkout.git
        current = git.resolve(HEADS + branch)
        if current == commit:
            return branch
        self._clone.export_commit(commit)
        if current and (self._checkout.checked_out_in(branch) or not git.is_ancestor(current, commit)):
            return self.publish(f"{branch}.{commit[:8]}", commit)
        git.run("update-ref", HEADS + branch, commit, current or "")
        return branch

    def save(self, commit: str) -> str:
        """Keep a commit that is on no task's branch in the user's repository. Return its new branch."""
        return self.publish(f"{self.prefix()}saved.{commit[:8]}", commit)

    def delete(self, branch: str, *, if_part_of: str) -> bool:
        """Delete `branch`, provided that it is fully merged into the commit `if_part_of`.

        A checked-out branch is kept. Return True if the branch is gone.
        """
        is_gone = True
        for git in (self._checkout.git, self._clone.git):
            if commit := git.resolve(HEADS + branch):
                is_gone &= (
                    git.is_ancestor(commit, if_part_of)
                    and not git.checked_out_in(HEADS + branch)
                    and git.succeeds("update-ref", "-d", HEADS + branch, commit)
                )
        return is_gone

    def delete_attempt(self, branch: str, tip: str) -> None:
        """Delete the branch of a superseded attempt, unless the user has moved it or has it checked out.

        Tessera's updates leave no message in a reflog, and those of git's commands for people do.
        """
        log = ("log", "--walk-reflogs", "--format=:%gs", "--ignore-missing", HEADS + branch, "--")
        git = self._checkout.git
        if git.resolve(HEADS + branch) is None or set(git.text(*log).splitlines()) == {":"}:
            self.delete(branch, if_part_of=tip)

    def collect_garbage(self) -> None:
        """Prune the task branches in Tessera's private clone, then run `git gc`.

        A branch is deleted if the user's repository no longer has it and no worktree has it checked out. Call
        this only while no agent is running.
        """
        git = self._clone.git
        kept = self._checkout.git.refs(*TASK_BRANCHES)
        with suppress(GitError):
            for ref in git.refs(*TASK_BRANCHES):
                if ref not in kept and not git.checked_out_in(ref):
                    git.run("update-ref", "-d", ref)
            git.run("-c", "gc.auto=6700", "-c", "gc.autoDetach=false", "gc", "--auto", "--quiet")
