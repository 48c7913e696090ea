"""Manage task branches, which start in the private clone and are later copied to the user's repo.

*Side work* is what an agent leaves on another branch or in the stash. It would end with the worktree, so it
is saved on a task branch. A live session reuses its worktree, and a setup command may use git too. Only what
appears after `record_side_work_start` is therefore attributed to an attempt.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import msgspec

from tessera.core.system.disk_writes import write_atomically
from tessera.repository import untrusted_files
from tessera.repository.git import ref_files
from tessera.repository.git.checkout import BRANCH_PREFIXES, HEADS, TASK_BRANCHES, Checkout
from tessera.repository.git.clone import Clone, read_record
from tessera.repository.git.command import GitError
from tessera.repository.git.exchange import InvalidObjects
from tessera.repository.git.worktree import Worktree

SAVED_COMMITS_MAX: Final = 10
_RECORD: Final = "tessera-side-work-at-start"
_STASH: Final = "refs/stash"
_REFLOG_ENTRY: Final = re.compile(rf"^\w+ ({ref_files.OBJECT_ID.pattern}) [^\t\n]*\t?(.*)", re.MULTILINE)
_CREATES_COMMIT: Final = re.compile(r"commit|cherry-pick|revert|am|rebase|merge .*: Merge made")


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
        # Each line is ":" followed by the message of one reflog entry.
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


class _Start(msgspec.Struct, frozen=True):
    branch: str
    head: str
    commits: set[str]  # those that were already on other branches or in the stash


@dataclass(frozen=True)
class SideWork:
    """A commit that an agent made outside its task's branch, and that Tessera has saved."""

    commit: str
    branch: str | None  # None for an entry of the stash
    saved_as: str  # a branch in the user's repository


def record_side_work_start(worktree: Worktree, branch: str) -> None:
    """Record HEAD, the other branches and the stash before an agent starts to work on `branch`."""
    start = _Start(branch, worktree.head(), set(local_commits(worktree)))
    write_atomically(worktree.git_dir / _RECORD, msgspec.msgpack.encode(start), sync=False)


def is_untouched(worktree: Worktree, branch: str) -> bool:
    """Return True if nothing is staged, and HEAD has not moved since the attempt on `branch` started."""
    start = _start_of(worktree, branch)
    return start is not None and worktree.head() == start.head and not worktree.staged_files()


def save_side_work(worktree: Worktree, branch: str, branches: Branches) -> Iterator[SideWork]:
    """Copy the attempt's work that is missing from `branch` to the user's repository, and yield it.

    Call this after staging the agent's changes.
    """
    start = _start_of(worktree, branch)
    if start is None:
        return
    git = worktree.git
    head = worktree.head()
    new = [item for item in local_commits(worktree).items() if item[0] not in {head, *start.commits}]
    for commit, source in new[:SAVED_COMMITS_MAX]:
        try:
            worktree.receive_commit(commit)
        except InvalidObjects:
            continue
        # A stash keeps untracked files in a third parent, so its own tree is not all of its content.
        has_same_files = not git.resolve(f"{commit}^3") and git.succeeds(
            "diff-index", "--cached", "--quiet", commit, "--"
        )
        if not (has_same_files or git.is_ancestor(commit, head)):
            yield SideWork(commit, source, branches.save(commit))


def _start_of(worktree: Worktree, branch: str) -> _Start | None:
    start = read_record(worktree.git_dir / _RECORD, _Start)  # None if an earlier release started the attempt
    return start if start and start.branch == branch else None


def local_commits(worktree: Worktree) -> dict[str, str | None]:
    """Map the tips of the agent's branches to their names, and the entries of its stash to None.

    A tip counts only if a reflog shows that it was created in this worktree, and not fetched or checked out.
    """
    git_dir = worktree.agent.path

    def reflog(ref: str) -> list[tuple[str, str]]:
        return _REFLOG_ENTRY.findall(ref_files.text(git_dir, f"logs/{ref}") or "")

    refs = [name.removeprefix("logs/") for name in untrusted_files.files(git_dir, "logs/refs/heads")]
    created = {
        commit for ref in ("HEAD", *refs) for commit, action in reflog(ref) if _CREATES_COMMIT.match(action)
    }
    commits: dict[str, str | None] = {
        tip: ref.removeprefix(HEADS)
        for ref in refs
        if (tip := ref_files.resolve(git_dir, ref)) and tip in created
    }
    return commits | {commit: None for commit, _ in reversed(reflog(_STASH))}
