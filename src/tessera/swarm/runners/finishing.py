"""Turn the files that an agent leaves in its worktree into a commit that may land."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from tessera.swarm.git import submodules
from tessera.swarm.git.checkout import HEADS
from tessera.swarm.git.repository import Repository
from tessera.swarm.git.worktree import Worktree
from tessera.swarm.git.worktrees import TaskBranch
from tessera.swarm.runners import commit_check
from tessera.swarm.runners.commit_hooks import CommitHooks, Rejected, RunCommand
from tessera.worker import Context, Failed

MEGABYTE: Final = 1_000_000


def commit_work(
    repository: Repository,
    worktree: Worktree,
    place: TaskBranch,
    context: Context,
    message: str,
    run: RunCommand,
    say: Callable[[str], object],
) -> str:
    """Commit the agent's remaining changes, apply the repository's rules, and return the final message.

    Raises:
        Failed: The worktree does not hold finished work.
        Rejected: A hook or the file size limit rejected the work.
        Blocked: A hook is broken.
    """
    _require_finished(worktree, place)
    worktree.stage()
    lease, files = context.lease, [] if worktree.is_merging() else worktree.staged_files()
    if why := commit_check.refusal(context.store, lease.queue, lease.task_id, files, at_end=True):
        raise Failed(f"the agent changed files that this task may not change: {why}")
    has_committed = worktree.commit(message, sign=repository.signs)
    if worktree.head() == place.base:
        return message
    _reject_large_files(worktree, place.base, repository.landing.max_file_mb)
    final = CommitHooks(repository, worktree, place, run, say).run(message)
    if final != message or worktree.staged_files():
        worktree.commit(final, sign=repository.signs, amend=has_committed)
    return final


def _require_finished(worktree: Worktree, place: TaskBranch) -> None:
    """Raise `Failed` unless the worktree holds all of the agent's work in a state that can be committed."""
    if worktree.is_empty():
        raise Failed("the agent deleted its whole worktree")
    worktree.repair_link()
    if operation := worktree.unfinished_operation():
        raise Failed(f"the agent stopped in the middle of a git {operation}: finish or abort it first")
    if worktree.branch() != place.branch:
        ref, head = HEADS + place.branch, worktree.head()
        if not worktree.git.is_ancestor(worktree.git.resolve(ref) or place.base, head):
            raise Failed(f"the agent left its branch {place.branch}, and HEAD lacks commits of that branch")
        worktree.git.run("update-ref", ref, head)
        worktree.git.run("symbolic-ref", "HEAD", ref)
    if files := worktree.files_with_conflict_markers(place.base):
        raise Failed(f"conflict markers are left in {', '.join(files)}")
    if why := submodules.why_files_cannot_land(worktree):
        raise Failed(why)


def _reject_large_files(worktree: Worktree, base: str, limit_mb: float) -> None:
    """Raise `Rejected` if any new commit has a file over the limit that was not already that large."""
    git, limit = worktree.git, limit_mb * MEGABYTE
    objects = git.run("rev-list", "--objects", f"{base}..HEAD", "--")
    lines = git.text("cat-file", "--batch-check=%(objecttype) %(objectsize) %(rest)", stdin=objects)
    large = [
        f"{name} ({int(size) / MEGABYTE:.1f} MB)"
        for kind, size, name in (line.split(" ", 2) for line in lines.split("\n") if line)
        if kind == "blob"
        and int(size) > limit
        and int(git.text("cat-file", "-s", f"{base}:{name}", exit_codes=(0, 128)) or 0) <= limit
    ]
    if large:
        raise Rejected(
            f"the change adds files over the limit of {limit_mb:g} MB: {', '.join(large[:10])}."
            " Remove them, or ask a person to raise `max_file_mb` under [landing]"
        )
