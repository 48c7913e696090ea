"""What ended processes and tasks leave in a repository: collected where nothing is lost by it, else
listed.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from tessera.core.errors import NotFound, TesseraError
from tessera.core.limits import PAGE_MAX
from tessera.core.states import JOB_ENDED
from tessera.core.temporary_directories import sweep
from tessera.library import Tessera
from tessera.swarm.git.repository import GitFailed, Repository
from tessera.swarm.git.worktrees import Worktrees
from tessera.swarm.runners.handler import FOLDERS
from tessera.swarm.runners.live import listing
from tessera.swarm.workspace import strays
from tessera.wake.processes import started


def collect(store: Tessera, repository: Repository) -> None:
    """End processes whose owner has ended, remove stale locks, and put away the worktrees of ended tasks and
    sessions. What was written in them stays on their branches.
    """
    strays.end_of_dead_owners(repository.folder())
    sweep(FOLDERS)
    repository.remove_stale_locks()
    worktrees = Worktrees(repository)
    paths = worktrees.paths()
    live = {listing.WORKTREE + entry.name for entry in listing.entries(repository.root)}
    for path in paths:
        with suppress(NotFound, GitFailed):  # it is another store's, or damaged: it stays, and is listed
            if task_id := worktrees.task_of(path):
                is_over = store.task(task_id).state in ("done", "dead", "cancelled")
            elif path.stem == "opened" and path.suffix[1:].isdigit():  # by the process of that number
                is_over = started(int(path.suffix[1:])) is None
            else:
                is_over = path.name.startswith(listing.WORKTREE) and path.name not in live
            if is_over:
                worktrees.put_away(path, f"Unfinished: {path.name}")


def drop_merged(repository: Repository, into: str) -> None:
    """Remove the branches whose commits have all landed. To be done while no agent works."""
    for branch in repository.branches("", f"--merged={into}"):
        repository.drop_branch(branch, landed_in=into)


def give_back(store: Tessera, workers: Collection[str]) -> None:
    """Release what workers held when they were killed, so that no failure is counted and nobody waits for
    the leases to lapse.
    """
    for worker in store.workers():
        for held in worker.tasks if worker.worker in workers else ():
            with suppress(TesseraError):  # it has lapsed or was cancelled meanwhile
                task = store.task(held.task_id)
                if task.worker != worker.worker:
                    continue
                for job in store.jobs(task.task_id, limit=PAGE_MAX).jobs:
                    if job.status not in JOB_ENDED:
                        store.update_job(job.job_id, "incomplete")
                store.release(task.task_id, task.fencing_token)


def report(repository: Repository, into: str) -> list[str]:
    """A line for each branch that has not landed and each worktree, with its size and how to get at it."""
    lines = []
    left = {repository.commit_of(name): name for name in repository.branches("", f"--no-merged={into}")}
    newest = repository.git("merge-base", "--independent", *left).split() if left else []
    for branch in sorted(left[commit] for commit in newest):  # the others are part of these
        size = "no common history"
        with suppress(GitFailed):
            size = repository.git("diff", "--shortstat", f"{into}...{branch}").strip() or "no change"
        lines.append(f"not merged: the branch {branch} ({size}). To take it: git merge {branch}")
    for path in Worktrees(repository).paths():
        shown = path.relative_to(repository.root)
        lines.append(
            f"kept: the worktree {shown} ({_size(path) / 1e6:.1f} MB). To see its work: git -C {shown} status"
        )
    return lines


def _size(folder: Path) -> int:
    return sum(Path(parent, name).lstat().st_size for parent, _, names in os.walk(folder) for name in names)
