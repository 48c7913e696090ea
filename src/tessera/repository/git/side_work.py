"""Find and save work that an agent left on another branch or in the stash, which end with the worktree.

A live session reuses its worktree, and a setup command may use git too. Only what appears after
`record_side_work_start` is therefore attributed to an attempt.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import msgspec

from tessera.core.system.disk_writes import write_atomically
from tessera.repository import untrusted_files
from tessera.repository.git import ref_files
from tessera.repository.git.branches import Branches
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.clone import read_record
from tessera.repository.git.exchange import InvalidObjects
from tessera.repository.git.worktree import Worktree

SAVED_COMMITS_MAX: Final = 10
_RECORD: Final = "tessera-side-work-at-start"
_STASH: Final = "refs/stash"
_REFLOG_ENTRY: Final = re.compile(rf"^\w+ ({ref_files.OBJECT_ID.pattern}) [^\t\n]*\t?(.*)", re.MULTILINE)
_CREATES_COMMIT: Final = re.compile(r"commit|cherry-pick|revert|am|rebase|merge .*: Merge made")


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


def is_side_work_unchanged(worktree: Worktree, branch: str) -> bool:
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
