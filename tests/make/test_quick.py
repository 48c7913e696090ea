"""`make quick` selects the tests of what has changed."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from make.runner import quick


@pytest.fixture(autouse=True)
def in_the_checkout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(Path(__file__).parents[2])


@pytest.mark.costly
@pytest.mark.parametrize("branch", ["main", "topic"])
def test_every_kind_of_change_is_found(branch: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    script = f"""
        commit() {{ git add . && git -c user.name=a -c user.email=a@example.com commit -m change; }}
        git init -b main origin && cd origin
        for name in same edited old; do echo $name > $name; done; commit
        git clone . ../clone
        touch theirs; commit
        cd ../clone && git fetch && git checkout -B {branch}
        git mv old new; commit
        echo more >> edited; touch staged 'not tracked'; git add staged
    """
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)
    monkeypatch.chdir(tmp_path / "clone")

    assert quick.changed_files() == ["edited", "new", "not tracked", "old", "staged"]


@pytest.mark.parametrize(
    ("file", "expected"),
    [
        ("src/tessera/storage/postgres/new.sql", ["tests/storage"]),
        ("src/tessera/maintenance/new.py", ["tests/maintenance"]),
        ("make/runner/quick.py", ["tests/make"]),
        ("tests/make/test_quick.py", ["tests/make/test_quick.py"]),
        ("tests/make/test_deleted.py", []),
        ("tests/worker/samples/new.json", ["tests/worker"]),
        ("tests/conftest.py", []),
    ],
)
def test_a_file_selects_its_tests(file: str, expected: list[str]) -> None:
    assert quick.tests_of(file) == expected


def test_every_named_path_exists() -> None:
    tests = [path for paths in quick.TESTED_BY.values() for path in paths]

    assert [path for path in [*quick.TESTED_BY, *tests] if not Path(path).exists()] == []


def test_the_selection_is_explained_and_has_no_test_twice(capsys: pytest.CaptureFixture[str]) -> None:
    groups = quick.select(["src/tessera/cli/a.py", "src/tessera/cli/b.py", "pyproject.toml"])

    assert [group.name for group in groups] == ["lint", "commands"]
    output = capsys.readouterr().out
    assert "Selected tests/cli, for src/tessera/cli/a.py and 1 more." in output
    assert "No further tests selected for pyproject.toml" in output


@pytest.mark.parametrize(("package", "names"), [("queue", {"queue"}), ("server", {"commands", "service"})])
def test_a_package_selects_its_groups_of_the_first_tier(package: str, names: set[str]) -> None:
    _, *groups = quick.select([f"src/tessera/{package}/a.py"])

    assert {group.name for group in groups} == names
    assert {group.tier for group in groups} == {"first"}
