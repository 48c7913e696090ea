"""Finding a git repository, and recording its store."""

from __future__ import annotations

import os
import shutil
import stat
from pathlib import Path

import pytest

from tessera.core.errors import InvalidRequest
from tessera.core.locations.repository_store import (
    Repository,
    default_location,
    record,
    recorded,
    repository_of,
)
from tests.support.git_repositories import git, new_repository, new_submodule, new_worktree


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A repository, which is also the current directory."""
    monkeypatch.chdir(new_repository(tmp_path / "api"))
    return Path.cwd()


def found(directory: Path) -> Repository:
    repository = repository_of(directory)
    assert repository is not None
    return repository


def test_a_subdirectory_belongs_to_its_checkout(root: Path) -> None:
    assert repository_of(Path("src")) == Repository(root, root, root / ".git/tessera")
    assert repository_of(root.parent) is None


@pytest.mark.parametrize("place", ["api-feature", "api/.claude/worktrees/x"])
def test_a_linked_worktree_shares_the_state(root: Path, place: str) -> None:
    worktree = new_worktree(root, root.parent / place)
    assert repository_of(worktree / "src") == Repository(worktree, root, root / ".git/tessera")


@pytest.mark.parametrize("name", ["api.git", "project/.git"])
def test_a_bare_repository_is_the_main_of_its_worktrees(root: Path, name: str) -> None:
    bare = root.parent / name
    git(root, "clone", "--bare", root, bare)
    worktree = new_worktree(bare, root.parent / "feature")
    assert repository_of(worktree) == Repository(worktree, bare, bare / "tessera")


def test_a_nested_repository_is_separate(root: Path) -> None:
    record(found(root), "tessera.db")
    nested = new_repository(root / "vendor")
    assert repository_of(nested / "src") == Repository(nested, nested, nested / ".git/tessera")
    assert recorded(found(nested)) is None


@pytest.mark.parametrize("name", ["lib", "lib #2"])
def test_a_submodule_is_separate_and_has_its_own_worktrees(root: Path, name: str) -> None:
    submodule = new_submodule(root, name)
    state = root / ".git/modules" / name / "tessera"
    worktree = new_worktree(submodule, root.parent / "feature")
    assert repository_of(submodule / "src") == Repository(submodule, submodule, state)
    assert repository_of(worktree) == Repository(worktree, submodule, state)


def test_worktrees_agree_if_the_git_directory_is_separate(root: Path) -> None:
    main = new_repository(root.parent / "web", "--separate-git-dir", root.parent / "web.git")
    worktree = new_worktree(main, root.parent / "feature")
    record(found(main), str(main / "jobs.db"))
    assert found(main).main == main
    assert recorded(found(worktree)) == recorded(found(main)) == str(main / "jobs.db")


def test_a_repository_of_another_user_is_ignored(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: root.stat().st_uid + 1)
    assert repository_of(root) is None


@pytest.mark.parametrize("content", [b"", b"nonsense", b"gitdir: missing\n", b"gitdir: a\0b", b"\xff"])
def test_a_broken_git_file_is_no_repository(root: Path, content: bytes) -> None:
    (root / "src/.git").write_bytes(content)
    assert repository_of(root / "src") is None


def test_an_empty_git_directory_is_passed_over(root: Path) -> None:
    (root / "src/.git").mkdir()
    assert found(root / "src").root == root


@pytest.mark.parametrize("path", [".git/tessera/tessera.db", "data/jobs.db"])
def test_a_copied_or_moved_repository_keeps_its_own_store(root: Path, path: str) -> None:
    record(found(root), path)
    copy = Path(shutil.copytree(root, root.with_name("copy")))
    moved = root.rename(root.with_name("moved"))
    assert recorded(found(copy)) == str(copy / path)
    assert recorded(found(moved)) == str(moved / path)


def test_a_store_outside_stays_in_place_when_the_repository_moves(root: Path) -> None:
    record(found(root), "sqlite:///../jobs.db")
    moved = root.rename(root.with_name("moved"))
    assert recorded(found(moved)) == str(root.parent / "jobs.db")


def test_a_url_is_recorded_privately(root: Path) -> None:
    url = "postgresql://ann:secret@db.example.com/jobs"
    record(found(root), url)
    assert recorded(found(root)) == url
    assert [stat.S_IMODE(file.stat().st_mode) for file in found(root).state.iterdir()] == [0o600]


@pytest.mark.parametrize("location", ["", ":memory:", "localhost:8787", "a\nb"])
def test_an_invalid_location_is_not_recorded(root: Path, location: str) -> None:
    with pytest.raises(InvalidRequest):
        record(found(root), location)
    assert recorded(found(root)) is None


def test_a_damaged_record_is_an_error(root: Path) -> None:
    record(found(root), "jobs.db")
    (root / ".git/tessera/store").write_bytes(b"")
    with pytest.raises(InvalidRequest, match="is damaged: delete that file"):
        recorded(found(root))


def test_the_default_location_prefers_existing_stores(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    repository = found(root)
    monkeypatch.chdir("src")
    assert default_location(repository) == str(root / ".git/tessera/tessera.db")
    (root / "real.db").touch()
    (root / "tessera.db").symlink_to("real.db")
    assert default_location(repository) == str(root / "real.db")
    Path("tessera.db").touch()
    assert default_location(repository) == str(root / "src/tessera.db")
    record(repository, "jobs.db")
    assert default_location(repository) == str(root / "src/jobs.db")
