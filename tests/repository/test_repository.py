"""Worktrees when several agents work at once, and when git is killed."""

from __future__ import annotations

import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tessera.core.errors import InvalidRequest
from tessera.core.runtime import real_runtime
from tessera.repository.git.command import GitError, GitKilled
from tessera.repository.git.repository import Repository
from tests.support.team.project import Project

pytestmark = pytest.mark.costly


def remove(repository, worktree):
    repository.worktrees.remove(worktree, "Unfinished", lambda: None)


def test_concurrent_attempts_do_not_disturb_each_other(project: Project) -> None:
    """Creating the clone, fetching, and adding and removing worktrees all overlap."""

    def attempt(task_id: str) -> None:
        repository = Repository(project.path, real_runtime())
        repository.clone.refresh()
        worktree, _ = repository.worktrees.begin(task_id, 1, repository.starting_point())
        (worktree.path / task_id).touch()
        repository.worktrees.remove_incomplete()
        remove(repository, worktree)

    names = [f"task{number}" for number in range(8)]
    with ThreadPoolExecutor(len(names)) as agents:
        list(agents.map(attempt, names))

    assert project.worktrees() == []
    assert [project.files(f"tessera/{name}/1") for name in names] == [["README", name] for name in names]


def kill_git_before_writing(project: Project, name: str) -> None:
    """Kill git once, when it is about to write this file. Files with earlier names are written."""
    marker = project.path.with_name("killed")
    (project.path / ".git/info/attributes").write_text(f"{name} filter=kill\n")
    project.git("config", "filter.kill.smudge", f"test -e {marker} || {{ touch {marker}; kill -9 0; }}; cat")


def test_a_half_created_worktree_is_discarded(project: Project) -> None:
    """Its missing files must not be committed as deletions."""
    project.commit("z.txt", "The last file.")
    kill_git_before_writing(project, "z.txt")
    repository = Repository(project.path, real_runtime())
    base = repository.starting_point()

    with pytest.raises(GitKilled):
        repository.worktrees.begin("task", 1, base)
    worktree, _ = repository.worktrees.begin("task", 2, base)

    assert (worktree.path / "z.txt").exists()
    assert (project.worktrees(), project.branches()) == (["task+2"], ["main"])


def test_only_abandoned_locks_of_tessera_are_removed(project: Project) -> None:
    """While a lock is held, the worktree is kept. A lock in the user's checkout is never removed."""
    repository = Repository(project.path, real_runtime())
    worktree, _ = repository.worktrees.begin("task", 1, repository.starting_point())
    (worktree.path / "a.txt").write_text("one\n")
    users_lock = project.path / ".git/index.lock"
    users_lock.touch()

    with (worktree.git_dir / "index.lock").open("w"), pytest.raises(GitError):
        remove(repository, worktree)
    assert (worktree.path / "a.txt").exists()
    remove(repository, worktree)

    assert project.holds("tessera/task/1:a.txt")
    users_lock.unlink()  # raises if the lock is gone


def test_work_on_a_detached_head_gets_a_branch(project: Project) -> None:
    messages = []
    repository = Repository(project.path, real_runtime(), say=messages.append)
    worktree = repository.worktrees.add("opened.1", repository.starting_point())
    (worktree.path / "mine.txt").touch()

    remove(repository, worktree)

    assert project.holds(f"{messages[-1].split()[-1]}:mine.txt")


def test_the_users_commits_on_a_task_branch_are_never_overwritten(project: Project) -> None:
    repository = Repository(project.path, real_runtime())
    project.git("branch", "tessera/task/1")
    worktree, place = repository.worktrees.begin("task", 1, repository.starting_point())
    assert place.branch == "tessera/task/2"
    users_commit = project.git("commit-tree", "-p", "main", "-m", "Mine", "main^{tree}")
    project.git("branch", place.branch, users_commit)
    (worktree.path / "a.txt").touch()

    remove(repository, worktree)

    assert project.git("rev-parse", place.branch) == users_commit
    assert project.holds(f"{project.branches()[-1]}:a.txt")


def test_agents_see_the_users_current_branches_and_tags(project: Project) -> None:
    repository = Repository(project.path, real_runtime())
    project.commit("later.txt", "Committed after the clone was made.")
    project.git("tag", "v1")
    project.git("branch", "feature")

    repository.clone.refresh()
    worktree, _ = repository.worktrees.begin("task", 1, repository.starting_point())

    seen = subprocess.check_output(
        ["git", "rev-parse", "main", "feature", "v1"], cwd=worktree.path, text=True
    )
    assert seen.split() == [project.git("rev-parse", "main")] * 3


@pytest.mark.parametrize("error", ["No space left on device", "unknown option"])
def test_only_a_full_disk_gets_advice_to_free_space(
    project: Project, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: str
) -> None:
    failing = f'case "$*" in *" clone "*) echo fatal: {error} >&2; exit 128;; esac'
    (tmp_path / "git").write_text(f'#!/bin/sh\n{failing}\nexec {shutil.which("git")} "$@"\n')
    (tmp_path / "git").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")

    with pytest.raises(InvalidRequest, match=error) as raised:
        Repository(project.path, real_runtime())
    assert ("disk space" in str(raised.value)) == ("space" in error)
