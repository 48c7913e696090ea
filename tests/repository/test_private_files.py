"""A sandbox gets git-crypt's key and uncommitted Git LFS files only if the user names them."""

from __future__ import annotations

from pathlib import Path

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.workspace.workspaces import Workspaces
from tests.support.team import git_crypt
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.external


def run(repository: Repository, worktree: Worktree, command: str, *read: str) -> str:
    workspaces = Workspaces.open(repository, config.Workspace(), config.Sandbox(read=read), print)
    workspaces.prepare(worktree)
    return workspaces.launcher(worktree).run(command, timeout=500).output


def begin(project: Project) -> tuple[Repository, Worktree]:
    repository = Repository(project.path, real_runtime())
    return repository, repository.worktrees.begin("a", 1, repository.local_target())[0]


def encrypt(project: Project) -> None:
    git_crypt.init(project)
    project.commit(".gitattributes", "*.secret filter=git-crypt diff=git-crypt")
    project.commit("old's.secret", "swordfish")


def test_git_crypt_files_follow_the_key(project: Project) -> None:
    encrypt(project)
    repository, worktree = begin(project)
    command = (
        "grep -c swordfish old*; touch old*; git status --short; rm old*; git checkout -q .;"
        " grep -c swordfish old*; test -r $(git rev-parse --git-dir)/git-crypt/keys/default; echo $?"
    )

    assert run(repository, worktree, command).split() == ["0", "0", "1"]
    assert not worktree.has_changes()
    assert run(repository, worktree, command, ".git/git-crypt").split() == ["1", "1", "0"]
    assert run(repository, worktree, command).split() == ["0", "0", "1"]

    Workspaces.open(repository, config.Workspace(), config.Sandbox(enabled=False), print).prepare(worktree)
    assert "swordfish" in (worktree.path / "old's.secret").read_text()


def test_without_the_key_work_lands_and_nothing_is_committed_unencrypted(
    project: Project, workers: Workers, tmp_path: Path
) -> None:
    encrypt(project)
    before = project.git("rev-parse", "main:old's.secret")
    workers.sandbox = {"write": [str(tmp_path / "scripts")]}
    workers.task("a", "echo a > a; git add .; git commit -qm Own; echo marlin > new.secret; ! git add . 2>&1")

    workers.drain(check="test -e a && ! grep -q swordfish old*")

    assert "new.secret must be encrypted with git-crypt" in project.outputs("a")[0]["answer"]
    assert project.git("rev-parse", "main:old's.secret") == before
    assert project.git("cat-file", "blob", "main:new.secret").startswith("\0GITCRYPT\0")
    assert (project.path / "new.secret").read_text() == "marlin\n"


def test_only_committed_lfs_files_are_readable(project: Project) -> None:
    project.git("lfs", "install", "--local")
    project.commit(".gitattributes", "*.bin filter=lfs -text")
    project.commit("a.bin", "first")
    project.commit("a.bin", "second")
    project.write("staged.bin", "private\n")
    project.git("add", "staged.bin")
    repository, worktree = begin(project)
    history = "git checkout -q HEAD^ a.bin; cat a.bin; git checkout -q HEAD a.bin; cat a.bin"
    stores = f"{project.path}/.git/lfs {repository.clone.git_dir}/lfs {worktree.agent.provided}/lfs"
    search = f"grep -Rhs private {stores}"

    assert run(repository, worktree, f"{history}; {search}").split() == ["first", "second"]
    assert "private" in run(repository, worktree, search, ".git/lfs")

    project.git("commit", "-m", "Share")
    repository.clone.refresh()
    assert "private" in run(repository, worktree, search)
