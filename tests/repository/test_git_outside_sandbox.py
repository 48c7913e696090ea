"""Tessera's git runs outside the sandbox. Neither landed files nor running processes can direct it."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.git import mirror
from tessera.repository.git.command import Git, GitError
from tessera.repository.git.repository import Repository
from tessera.repository.processes import strays
from tessera.repository.workspace.workspaces import Workspaces
from tests.support.team.landings import submitted
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers


@pytest.mark.external
def test_landed_hooks_do_not_run_and_lfs_files_are_uploaded(
    project: Project, workers: Workers, origin: Path, tmp_path: Path
) -> None:
    project.git("lfs", "install", "--local")
    project.commit(".gitattributes", "*.bin filter=lfs -text")
    workers.sandbox = {"write": [str(tmp_path / "scripts")]}
    workers.task("a", f"echo 'touch {tmp_path}/marker' > script; echo 'not pushed yet' > agents.bin")
    workers.work()
    project.git("push", "--quiet", "--no-verify", "origin", "main")
    project.write(".git/hooks/pre-push", "#!/bin/sh\nread _ id _; git show $id:script | sh", executable=True)
    project.write(".git/hooks/post-merge", "#!/bin/sh\nsh script", executable=True)

    messages = workers.land(push="origin")

    assert (project.path / "script").exists()
    assert not (tmp_path / "marker").exists()
    assert messages.count("your pre-push hook does not run") == 1
    assert [file.read_text().strip() for file in origin.glob("lfs/objects/*/*/*")] == ["not pushed yet"]


@pytest.mark.external
@pytest.mark.parametrize("strategy", ["merge", "squash"])
def test_the_users_commits_wait_for_their_hook(
    project: Project, workers: Workers, origin: Path, tmp_path: Path, strategy: str
) -> None:
    project.write(".git/hooks/pre-push", "#!/bin/sh\nexit 1", executable=True)
    project.commit("private", "not for the remote")
    workers.sandbox = {"write": [str(tmp_path / "scripts")]}
    workers.task("a", "echo a > a")
    before = project.git("-C", str(origin), "for-each-ref")

    workers.drain(push="origin", strategy=strategy)

    assert "Push them first: git push origin main" in workers.problem()
    remote = Repository(project.path, real_runtime(), config.Landing(push="origin")).remote
    assert remote is not None
    with pytest.raises(GitError, match="Push them first"):
        remote.push_work(submitted(project, "a")["commit"])
    assert project.git("-C", str(origin), "for-each-ref") == before

    project.git("push", "--quiet", "--no-verify", "origin", "main")
    workers.drain(push="origin", strategy=strategy)

    assert project.git("-C", str(origin), "show", "main:a") == "a"


@pytest.mark.external
def test_a_change_to_a_program_of_git_needs_its_own_approval(
    project: Project, workers: Workers, tmp_path: Path
) -> None:
    """Neither the approval of another question nor that of an earlier commit counts."""
    project.commit("tools/clean", "cat")
    project.git("config", "filter.own.clean", 'sh "$PWD/tools/clean"')
    project.git("config", "include.path", "../shared.config")
    project.git("switch", "--quiet", "--create", "feature")
    project.commit("unfinished", "Not for main.")
    workers.sandbox = {"write": [str(tmp_path / "scripts")]}
    workers.task("a", "echo tac > tools/clean; touch shared.config bad", "echo rev > tools/clean; rm bad")
    workers.work()
    project.git("switch", "--quiet", "main")

    def answer(text: str) -> str:
        workers.land(check="test ! -e bad")
        (question,) = project.store.questions(open=True).questions
        project.store.answer(question.question_id, text)
        return question.question

    assert "Change unfinished" in answer("allow")
    assert answer("allow").endswith("'shared.config', 'tools/clean'")
    assert "sent back" in workers.land(check="test ! -e bad")
    project.git("merge", "--quiet", "--ff-only", "feature")
    workers.work()
    assert "'tools/clean'" in answer("refuse")
    workers.land()

    assert project.git("show", "main:tools/clean") == "cat"
    assert project.store.questions(open=True).questions == []


def test_every_kind_of_file_that_git_uses_is_found(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = {
        "merge.own.driver": "sh tools/merge %A %B",
        "gpg.program": "tools/sign",
        "core.sshCommand": "sh tools/ssh",
        "credential.helper": "!sh tools/helper",
    }
    for key, value in settings.items():
        project.git("config", key, value)
    monkeypatch.setenv("PATH", str(project.path / "bin"), prepend=os.pathsep)
    used = [".lfsconfig", "bin/new", "tools/merge", "tools/sign", "tools/ssh", "tools/helper"]

    assert (
        Repository(project.path, real_runtime()).clone.used_by_git([*used, "README", "tools/other"]) == used
    )


@pytest.mark.external
def test_a_server_cannot_redirect_git(project: Project, tmp_path: Path) -> None:
    """Git's filter stands in for the server: it swaps a directory after git has checked the paths in it."""
    (outside := tmp_path / "outside").mkdir()
    (outside / "b").write_text("secret")
    project.commit("d/a", "old")
    project.commit("d/b", "old")
    project.commit("gone/file", "old")
    repository = Repository(project.path, real_runtime())
    base = repository.local_target()
    worktree = repository.worktrees.begin("a", 1, base)[0]
    directory = worktree.path / "d"
    swap = f"test -L {directory} || {{ rm -r {directory}; ln -s {outside} {directory}; }}; cat"
    settings = config.Workspace(setup="env -i setsid sleep 600 &")
    workspaces = Workspaces.open(repository, settings, config.Sandbox(), print)
    workspaces.prepare(worktree)
    try:
        (worktree.path / ".gitattributes").write_text("d/a filter=swap\n")
        for name in ("d/a", "d/b"):
            (worktree.path / name).write_text("new")
        (worktree.path / "gone/file").unlink()
        (worktree.path / "link").symlink_to("d/b")
        worktree.git.run("-c", f"filter.swap.clean={swap}", "add", "--all")
        worktree.commit("Work")
        work = worktree.head()
        assert worktree.git.text("cat-file", "blob", "HEAD:d/b") == "new"

        worktree.reset(base)
        assert (directory / "b").read_text().strip() == "old"
        assert not os.path.lexists(worktree.path / "link")
        worktree.git.run("-c", f"filter.swap.smudge={swap}", "reset", "--hard", work)
        assert [(file.name, file.read_text()) for file in outside.iterdir()] == [("b", "secret")]
        assert os.readlink(worktree.path / "link") == "d/b"
        assert not (worktree.path / "gone").exists()
    finally:
        workspaces.release(worktree)


@pytest.mark.costly
@pytest.mark.parametrize("processes", [[], [strays.owner()]], ids=["idle", "busy"])
def test_a_named_pipe_does_not_stall_git(project: Project, processes: Sequence[str]) -> None:
    repository = Repository(project.path, real_runtime())
    worktree = repository.worktrees.begin("a", 1, repository.local_target())[0]
    worktree.mirror.use_during(processes)
    (worktree.path / "d").mkdir()
    (worktree.path / "d/a").write_text("one")
    for name in (".gitignore", "d/.gitattributes"):
        os.mkfifo(worktree.path / name)

    with mock.patch.object(mirror, "STALL_SECONDS", 0.05):
        worktree.stage()

    assert worktree.staged_files() == ["d/a"]


def test_changes_in_the_mirror_survive_a_crash(project: Project) -> None:
    """Otherwise the next commit would undo them."""
    before = project.git("rev-parse", "main")
    project.commit("README", "Changed")
    repository = Repository(project.path, real_runtime())
    worktree = repository.worktrees.begin("a", 1, repository.local_target())[0]
    worktree.mirror.use_during([strays.owner()])
    execute = Git._execute

    def die_afterwards(git: Git, argv: list[str], *args: Any) -> Any:
        execute(git, argv, *args)
        raise SystemExit

    with mock.patch.object(Git, "_execute", die_afterwards), pytest.raises(SystemExit):
        worktree.git.run("reset", "--hard", before)

    assert not worktree.has_changes()
    assert "Changed" not in (worktree.path / "README").read_text()
