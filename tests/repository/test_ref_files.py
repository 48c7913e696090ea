"""Branches that are read from files, to save a git process, agree with what git reports."""

from __future__ import annotations

from unittest import mock

import pytest

from tessera.repository.git import ref_files
from tessera.repository.git.command import Git
from tests.support.team.project import Project

NAMES = (
    "main",
    "main~1",
    "topic",
    "topic/1",
    "topic/1.0",
    "topic/10",
    "alias",
    "user-worktree",
    "user-moved",
    "gone",
    "gone/1",
    "../../HEAD",
)
PREFIXES = (
    "refs/heads/topic/",
    "refs/heads/top/",
    "refs/heads/gone/",
    "refs/heads/main/",
    "refs/heads/topic",
    "refs/tags",
    "refs/*/main",
)


def answers(git: Git) -> list[object]:
    revisions = ("HEAD", "HEAD~1", *(f"refs/heads/{name}" for name in NAMES))
    return [
        *map(git.resolve, revisions),
        *map(git.refs, PREFIXES),
        *map(git.checked_out_in, revisions),
        list(git.refs().items()),
        git.refs("--no-merged=main", "refs/heads/"),
    ]


def assert_agreement(git: Git) -> None:
    with mock.patch.multiple(
        ref_files, loose_commit=lambda *_: None, listed=lambda *_: None, checked_out=lambda _: None
    ):
        expected = answers(git)
    assert answers(git) == expected


@pytest.mark.costly
def test_loose_packed_and_symbolic_branches(project: Project) -> None:
    git_dir = project.path / ".git"
    git = Git(git_dir, project.path)
    linked = Git(git_dir / "worktrees" / "present")
    for name in ("topic/1.0", "topic/10", "gone/1"):
        project.git("branch", name)
    project.git("symbolic-ref", "refs/heads/alias", "refs/heads/main")
    project.git("tag", "--message=Annotated", "v1.0")
    assert_agreement(git)
    project.git("pack-refs", "--all")
    assert_agreement(git)

    project.commit("README", "Changed")  # the packed `main` is now out of date
    project.git("branch", "--delete", "gone/1")
    assert_agreement(git)
    assert_agreement(linked)

    project.git("symbolic-ref", "HEAD", "refs/heads/alias")
    project.git("branch", "topic/é")
    project.write(".git/refs/heads/topic/10.lock", project.git("rev-parse", "main"))
    assert_agreement(git)
    (git_dir / "refs/heads/topic/10.lock").unlink()

    project.git("switch", "--quiet", "--detach")
    head = project.git("rev-parse", "HEAD")
    with mock.patch.object(Git, "run", side_effect=AssertionError("git was started")):
        assert git.resolve("HEAD") == linked.resolve("refs/heads/main") == head
        assert (git.resolve("refs/heads/top"), git.refs("refs/heads/gone/")) == (None, {})


def test_files_say_nothing_about_a_reftable(tmp_path) -> None:
    """Git 2.45 and newer can store refs in tables, and then leave only these placeholders."""
    (tmp_path / "refs").mkdir()
    (tmp_path / "refs" / "heads").write_text("this repository uses the reftable format\n")
    (tmp_path / "HEAD").write_text("ref: refs/heads/.invalid\n")

    for name in ("HEAD", "refs/heads/main", "refs/heads/topic/"):
        assert ref_files.loose_commit(tmp_path, name) is None
        assert ref_files.listed(tmp_path, [name]) is None
    assert ref_files.checked_out(tmp_path) is None
