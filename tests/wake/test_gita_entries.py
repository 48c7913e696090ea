"""Adding repositories to gita's registry and removing them, compared with the real gita."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tessera.core.runtime import real_runtime
from tessera.wake.errors import InvalidRequest
from tessera.wake.gita import Registry, with_repository, without_repository
from tests.wake.gita_repositories import git_repository


@pytest.fixture
def file(directory: Path) -> Path:
    """The path of a registry that does not exist yet."""
    (directory / "gita").mkdir()
    return directory / "gita/repos.csv"


def gita(file: Path, *words: str | Path) -> str:
    """Run the real gita on the registry `file`, and return its output."""
    env = os.environ | {"GITA_PROJECT_HOME": str(file.parent.parent), "PYTHONWARNINGS": "ignore"}
    return subprocess.check_output([Path(sys.executable).with_name("gita"), *words], env=env, text=True)


def add(file: Path, repository: Path) -> str:
    text, name = with_repository(file, repository)
    file.write_bytes(text.encode())
    return name


@pytest.mark.costly
def test_rows_are_what_gita_would_write(directory: Path, file: Path) -> None:
    for place in ("api", "team/api", "with space", "com,ma", 'quo"te', "Gr\u00f6\u00dfe"):
        repository = git_repository(directory / place)
        text, name = with_repository(file, repository)
        gita(file, "add", repository)
        assert (text.encode(), name) == (file.read_bytes(), place)
    text = without_repository(file, directory / "com,ma")
    gita(file, "rm", "com,ma")
    assert text.encode() == file.read_bytes()


@pytest.mark.costly
def test_gita_reads_and_keeps_repositories_with_the_same_name(directory: Path, file: Path) -> None:
    paths = [git_repository(directory / place) for place in ("a/team/api", "b/team/api", "c/team/api")]
    names = [add(file, path) for path in paths]
    assert names == ["api", "team/api", "c/team/api"]
    before = file.read_bytes()
    gita(file, "add", git_repository(directory / "web"), paths[0])
    gita(file, "rm", "web")  # rewrites the whole file
    assert file.read_bytes() == before
    assert [gita(file, "ls", name).strip() for name in names] == list(map(str, paths))
    assert [Registry(file, real_runtime()).name_of(path) for path in paths] == names


def test_a_registered_repository_keeps_its_row_and_name(directory: Path, file: Path) -> None:
    api = git_repository(directory / "api")
    (directory / "link").symlink_to(api)
    text = f"{directory}/link/,renamed,,--no-pager"
    file.write_text(text)
    assert with_repository(file, api) == (text, "renamed")
    assert without_repository(file, api) == ""


def test_other_rows_keep_their_text(directory: Path, file: Path) -> None:
    text = '"/old",old\n\n/last,last,,'
    file.write_text(text)
    assert without_repository(file, directory / "api") == text
    assert with_repository(file, directory / "api")[0] == f"{text}\r\n{directory}/api,api,,\r\n"
    assert file.read_text() == text


def test_the_name_of_a_local_sender_is_not_used(directory: Path, file: Path) -> None:
    assert add(file, directory / "team/cli") == "team/cli"


@pytest.mark.parametrize("content", [b'"open quote,x\r\n', b"/a,\xff,,\r\n", b"no columns\r\n"])
def test_a_damaged_registry_is_an_error(directory: Path, file: Path, content: bytes) -> None:
    file.write_bytes(content)
    for change in (with_repository, without_repository):
        with pytest.raises(InvalidRequest, match="is damaged"):
            change(file, directory / "api")


def test_an_unprintable_path_is_an_error(directory: Path, file: Path) -> None:
    with pytest.raises(InvalidRequest, match="rename the directory"):
        with_repository(file, directory / "a\nb")
