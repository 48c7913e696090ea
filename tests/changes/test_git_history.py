"""Finding the user's repository, and following a branch through the renames in its reflogs."""

import os
import subprocess

import pytest

from tessera.changes.git_history import reflog
from tessera.changes.git_history.reader import Reader, reader_near
from tests.support.git_repositories import new_repository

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
