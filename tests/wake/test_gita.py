"""Reading gita's registry, as written by the real gita and while it is being rewritten."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tessera.core.runtime import real_runtime
from tessera.testing import World
from tessera.wake.errors import AmbiguousRepo, InvalidRequest, UnknownRepo
from tessera.wake.gita import Registry, registry_path
from tests.support.git_repositories import git, new_repository, new_submodule, new_worktree
from tests.wake.conftest import WakeHarness, repositories
from tests.wake.gita_repositories import git_repository

pytestmark = pytest.mark.costly


def gita(home: Path, *words: str) -> None:
    """Run the real gita with a private registry."""
    subprocess.run(
        [sys.executable, "-m", "gita", *words],
        check=True,
        capture_output=True,
        env=os.environ | {"GITA_PROJECT_HOME": str(home), "PYTHONWARNINGS": "ignore"},
    )


@pytest.mark.parametrize("name", ["plain", "with space", "com,ma", "Gr\u00f6\u00dfe", 'quo"te'])
def test_registry_written_by_gita_is_read(directory: Path, name: str) -> None:
    """A repository is known only by the exact name that gita gave it."""
    repository = git_repository(directory / name)
    gita(directory, "add", str(repository))
    registry = Registry(registry_path({"GITA_PROJECT_HOME": str(directory)}), real_runtime())

    registry.require(name)
    assert registry.count() == 1
    assert registry.paths(name) == [repository]
    assert registry.name_of(repository / "deep" / "er") == name
    for other in (name.upper(), f"{name} ", str(repository)):
        with pytest.raises(UnknownRepo):
            registry.require(other)


def test_renames_and_removals_are_seen(directory: Path) -> None:
    """Changes take effect on the next lookup. Bare repositories count, and groups do not."""
    for name in ("one", "two"):
        gita(directory, "add", str(git_repository(directory / name)))
    bare = git_repository(directory / "bare.git", "--bare")
    gita(directory, "add", "-b", str(bare))
    registry = Registry(registry_path({"GITA_PROJECT_HOME": str(directory)}), real_runtime())
    registry.require("one")
    registry.require(registry.name_of(bare))
    gita(directory, "rename", "one", "uno")
    gita(directory, "group", "add", "two", "-n", "crew")
    registry.require("uno")
    for gone in ("one", "crew"):
        with pytest.raises(UnknownRepo):
            registry.require(gone)


def registry_of(directory: Path, *paths: Path) -> Registry:
    """Register `paths` with the real gita."""
    gita(directory, "add", "--bare", *map(str, paths))
    return Registry(directory / "gita/repos.csv", real_runtime())


@pytest.mark.parametrize("place", ["api-feature", "api/.claude/worktrees/x", "web/borrowed"])
def test_a_linked_worktree_belongs_to_its_repository(directory: Path, place: str) -> None:
    api = new_repository(directory / "api")
    web = new_repository(directory / "web")
    worktree = new_worktree(api, directory / place)
    registry = registry_of(directory, api, web)
    assert registry.name_of(worktree) == registry.name_of(worktree / "src") == "api"


def test_a_registered_worktree_keeps_its_own_name(directory: Path) -> None:
    api = new_repository(directory / "api")
    registered = new_worktree(api, directory / "feature")
    other = new_worktree(api, directory / "fix")
    registry = registry_of(directory, api, registered)
    assert registry.name_of(registered / "src") == "feature"
    assert registry.name_of(other) == "api"


def test_worktrees_of_other_layouts_belong_to_their_repositories(directory: Path) -> None:
    api = new_repository(directory / "api")
    git(directory, "clone", "--bare", api, "bare.git")
    separate = new_repository(directory / "separate", "--separate-git-dir", directory / "elsewhere.git")
    origins = [directory / "bare.git", separate, new_submodule(api, "lib")]
    registry = registry_of(directory, api, *origins)
    for origin in origins:
        assert registry.name_of(new_worktree(origin, directory / f"of-{origin.name}")) == origin.name


def test_a_submodule_in_a_worktree_belongs_to_the_outer_repository(directory: Path) -> None:
    api = new_repository(directory / "api")
    submodule = new_submodule(new_worktree(api, directory / "feature"), "lib")
    assert registry_of(directory, api).name_of(submodule) == "api"


def test_errors_say_how_to_register_without_gita(directory: Path) -> None:
    registry = Registry(repositories(directory, "api"), real_runtime())
    (directory / "repos/api/.git").rmdir()
    for name in ("api", "unknown"):
        with pytest.raises(UnknownRepo, match="tessera team"):
            registry.require(name)


def test_a_torn_file_leaves_the_last_good_copy(directory: Path, world: World) -> None:
    """A partially written file is reread, then the previous contents are used and marked stale."""
    path = repositories(directory, "api", "web")
    whole = path.read_bytes()
    registry = Registry(path, world.runtime())
    registry.require("api")
    for torn in (whole[:-20], b'"open quote,x\r\n', b"\xff\xfe,api,,\r\n", b"no columns\r\n"):
        path.write_bytes(torn)
        registry.require("api")
        assert registry.stale
    path.write_bytes(whole)
    registry.require("web")
    assert not registry.stale


def test_an_empty_file_counts_once_it_is_old(directory: Path, world: World) -> None:
    """A newly emptied file is treated as a rewrite in progress, and an old one as an empty registry."""
    path = repositories(directory, "api")
    registry = Registry(path, world.runtime())
    registry.require("api")
    now = world.now_us / 1e6
    path.write_bytes(b"")
    os.utime(path, (now, now))
    world.u = 0
    registry.require("api")
    assert registry.stale
    os.utime(path, (now - 60, now - 60))
    with pytest.raises(UnknownRepo):
        registry.require("api")


def test_invalid_repository_names_are_rejected(directory: Path, world: World) -> None:
    """A duplicate name, a missing path and a control character each raise their own error."""
    path = repositories(directory, "api", "web")
    path.write_text(path.read_text() + f"{directory / 'repos' / 'web'},api,,\n{directory / 'away'},lost,,\n")
    registry = Registry(path, world.runtime())
    assert registry.duplicates() == ["api"]
    with pytest.raises(AmbiguousRepo):
        registry.require("api")
    with pytest.raises(UnknownRepo) as raised:
        registry.require("lost")
    assert raised.value.extra["reason"] == "path_missing"
    with pytest.raises(InvalidRequest):
        registry.require("a\x1bpi")


def test_registry_path_precedence() -> None:
    """The order is TESSERA_WAKE_GITA_DIR, GITA_PROJECT_HOME, XDG_CONFIG_HOME, then HOME."""
    every = {"TESSERA_WAKE_GITA_DIR": "/a", "GITA_PROJECT_HOME": "/b", "XDG_CONFIG_HOME": "/c", "HOME": "/d"}
    expected = ["/a/repos.csv", "/b/gita/repos.csv", "/c/gita/repos.csv", "/d/.config/gita/repos.csv"]
    for path in expected:
        assert str(registry_path(every)) == path
        every.pop(next(iter(every)))


def test_registry_is_reread_on_each_send(wake_harness: WakeHarness) -> None:
    """A repository removed from gita stops accepting wakes without a restart."""
    wake_harness.file_endpoint()
    wake_harness.send()
    wake_harness.registry.write_text("")
    os.utime(wake_harness.registry, (1_000, 1_000))
    with pytest.raises(UnknownRepo):
        wake_harness.send("k2")


def test_unterminated_last_line_counts_once_it_is_old(directory: Path, world: World) -> None:
    """A last line without a newline may be a partial write, so it is trusted only in an old file."""
    path = repositories(directory, "api", "web")
    path.write_bytes(path.read_bytes().rstrip(b"\r\n"))
    now = world.now_us / 1e6
    registry = Registry(path, world.runtime())
    os.utime(path, (now, now))
    world.u = 0
    with pytest.raises(UnknownRepo):
        registry.require("web")
    os.utime(path, (now - 60, now - 60))
    registry.require("web")
    assert not registry.stale
