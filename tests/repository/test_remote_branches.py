"""Checks and agents can compare with the remote's branches."""

import subprocess

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.checks.checker import Checker
from tessera.repository.git.repository import Repository
from tessera.repository.workspace.workspaces import Workspaces, temporary_worktree

COMPARISONS = (
    "git diff --name-only origin/main...HEAD",
    "git merge-base origin/main HEAD",
    "git describe --abbrev=0",
    "git rev-parse --abbrev-ref @{upstream} main@{upstream} origin/HEAD",
    "git symbolic-ref refs/remotes/origin/HEAD",
    "git rev-list --count @{u}..",
)
SCRIPT = " && ".join(COMPARISONS)


def opened(project, *, is_sandboxed, check=SCRIPT):
    repository = Repository(project.path, real_runtime(), config.Landing(check=check))
    return Workspaces.open(repository, config.Workspace(), config.Sandbox(enabled=is_sandboxed), print)


def agents_worktree(workspaces):
    repository = workspaces.repository
    repository.clone.refresh()
    worktree, _ = repository.worktrees.begin("a", 1, repository.local_target())
    workspaces.prepare(worktree)
    return worktree


@pytest.mark.parametrize("is_sandboxed", [False, pytest.param(True, marks=pytest.mark.external)])
def test_comparisons_print_what_they_do_in_the_checkout(project, origin, is_sandboxed):
    project.git("tag", "-am", "Withdrawn", "v2")
    workspaces = opened(project, is_sandboxed=is_sandboxed)
    project.git("tag", "-d", "v2")
    project.git("tag", "-am", "Release", "v1", "HEAD")
    project.commit("pushed", "")
    project.git("push", "--quiet")
    project.git("remote", "set-head", "origin", "main")
    project.commit("unpushed", "")
    expected = subprocess.check_output(["sh", "-c", SCRIPT], cwd=project.path, text=True).strip()
    repository = workspaces.repository

    (part,) = Checker(repository, workspaces).run(repository.local_target()).parts
    worktree = agents_worktree(workspaces)

    assert (part.code, part.output) == (0, expected)
    assert workspaces.launcher(worktree).run(SCRIPT, timeout=500).output == expected
    workspaces.release(worktree)


@pytest.mark.external
def test_an_upstream_reveals_no_login(project, origin):
    project.git("remote", "set-url", "origin", "https://ann:hunter2@forge.invalid/project")
    project.git("config", "branch.other.remote", "https://ann:hunter2@forge.invalid/fork")
    project.git("config", "branch.other.merge", "refs/heads/other")
    workspaces = opened(project, is_sandboxed=True)
    worktree = agents_worktree(workspaces)

    settings = workspaces.launcher(worktree).run("git config --list", timeout=500).output

    assert "branch.tessera/a/1.remote=origin" in settings
    assert "hunter2" not in settings
    workspaces.release(worktree)


def test_an_agents_push_does_not_go_to_the_upstream(project, origin):
    project.git("config", "push.default", "upstream")
    workspaces = opened(project, is_sandboxed=False)
    worktree = agents_worktree(workspaces)
    before = project.git("--git-dir", str(origin), "rev-parse", "main")

    script = "git rev-parse @{u} && git commit --allow-empty -m Work && ! git push"
    assert workspaces.launcher(worktree).run(script, timeout=500).ok

    assert project.git("--git-dir", str(origin), "rev-parse", "main") == before
    workspaces.release(worktree)


def test_a_reviewer_gets_the_remotes_branches(project, origin):
    workspaces = opened(project, is_sandboxed=False)

    with temporary_worktree(workspaces, project.git("rev-parse", "main"), "review.") as worktree:
        assert workspaces.launcher(worktree).run("git merge-base origin/main HEAD", timeout=500).ok
