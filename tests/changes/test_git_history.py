"""Finding the user's repository, following a branch through renames, and finding uncommitted work."""

import os
import subprocess

import pytest

from tessera.changes.git_history import landed, reflog
from tessera.changes.git_history.reader import Reader, reader_near
from tessera.changes.stored import UNCOMMITTED, Landed
from tessera.core.runtime import real_runtime
from tessera.repository.git import state_directory
from tessera.repository.git.checkout import Checkout
from tests.support.git_repositories import git, new_repository

CASES = {
    "kept": ("", "wip"),
    "twice": ("branch -m wip a; branch -m a b/c", "b/c"),
    "back": ("branch -m wip a; branch -m a wip", "wip"),
    "name used again": ("branch -m wip a; branch wip; branch -m wip b", "a"),
    "copied": ("branch -m wip z; branch -c z a", "z"),
    "shadowed by a tag": ("branch -m wip a; tag a", "a"),
    "deleted": ("branch -D wip", "wip"),
}


@pytest.mark.parametrize("case", CASES)
def test_only_a_rename_of_the_same_branch_is_followed(tmp_path, case):
    """An earlier branch had the same name."""
    commands, expected = CASES[case]
    seconds = iter(range(1_700_000_000, 1_700_000_100))

    def run(lines):
        for line in filter(None, lines.split("; ")):
            env = {"GIT_COMMITTER_DATE": f"{next(seconds)} +0000", "PATH": os.environ["PATH"]}
            identity = ("-c", "user.name=Test", "-c", "user.email=test@example.invalid")
            subprocess.run(["git", *identity, *line.split()], cwd=tmp_path, env=env, check=True)

    run("init -q; commit -q --allow-empty -m Start; branch wip; branch -m wip earlier; branch wip")
    git = Reader(tmp_path / ".git")
    since = reflog.last_rename_time(git, "wip")
    run(commands)

    assert reflog.current_name(git, "wip", since) == expected


def test_a_store_inside_a_repository_leads_to_it_from_any_directory(tmp_path, monkeypatch):
    git_dir = new_repository(tmp_path / "project") / ".git"
    monkeypatch.chdir(tmp_path)

    assert reader_near(str(git_dir / "tessera" / "tessera.db")) == Reader(git_dir)
    assert reader_near("postgresql://localhost/tessera") is None


@pytest.mark.parametrize(
    ("text", "is_committed", "in_files", "in_branch"),
    [
        ("applied", False, True, False),
        ("edited since", False, True, False),
        ("uncommitted", False, False, False),  # after `tessera undo`
        ("committed", False, False, False),  # after `git restore`
        ("edited since", True, True, True),
    ],
)
def test_uncommitted_work_is_present_unless_its_files_are_as_before(
    tmp_path, monkeypatch, text, is_committed, in_files, in_branch
):
    root = new_repository(tmp_path / "project")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    clone = Reader(state_directory.ensure(Checkout(root), real_runtime()) / "git")

    def commit(directory, content):
        (directory / "a b").write_text(content)
        git(directory, "add", "--all")
        git(directory, "commit", "-m", content)

    commit(root, "committed")
    git(tmp_path, "clone", str(root), "work")
    for content in ("uncommitted", "applied"):
        commit(tmp_path / "work", content)
    git(tmp_path, "clone", "--bare", "work", str(clone.git_dir))
    (root / "a b").write_text(text)
    if is_committed:
        commit(root, text)

    applied, branch = clone.head()
    landings = {("a",): Landed(applied, branch + UNCOMMITTED, "b")}
    assert bool(landed.in_own_branches(Reader(root / ".git"), landings)["a",].commit) is in_files
    assert bool(landed.in_branch(root / ".git", branch, landings)["a",].commit) is in_branch
