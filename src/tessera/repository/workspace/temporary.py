"""Worktrees that hold no work, and are deleted after one use."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager

from tessera.repository.git.worktree import Worktree
from tessera.repository.workspace.workspaces import Workspaces
from tessera.wake.system.processes import started


@contextmanager
def temporary_worktree(
    workspaces: Workspaces, commit: str, prefix: str, suffix: str = "", *, is_disposable: bool = False
) -> Iterator[Worktree]:
    """Context manager that yields a temporary worktree at `commit`, and deletes it on exit.

    The worktree's name is `prefix`, the process id and `suffix`. Any worktrees left over from crashed
    processes are deleted first, if they have the same prefix. May raise `GitError` or `OSError`.
    """
    repository = workspaces.repository
    name = f"{prefix}{os.getpid()}{suffix}"
    for old in repository.worktrees.all():
        pid = old.name.removeprefix(prefix).partition(".")[0]
        if old.name.startswith(prefix) and (old.name == name or started(int(pid)) is None):
            _discard(workspaces, old)
    repository.clone.import_commit(commit)
    worktree = repository.worktrees.add(name, commit, is_disposable=is_disposable)
    try:
        yield worktree
    finally:
        _discard(workspaces, worktree)


def _discard(workspaces: Workspaces, worktree: Worktree) -> None:
    workspaces.release(worktree)
    workspaces.repository.worktrees.discard(worktree)
