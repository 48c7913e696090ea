"""Sandboxed worktrees get the checkout's submodules and linked files, but only those that the user chose."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.support.team.project import Project
from tests.support.team.scripted_reviewer import APPROVE, Reviewer
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.external


UPDATE = "git submodule update --init --recursive"
HAS_SUBMODULES = "test -e vendor/lib/inner/README && git -C vendor/lib/inner log"
SUBMODULE = ("-c", "protocol.file.allow=always", "submodule", "--quiet")


@pytest.fixture(autouse=True)
def sandbox(workers: Workers, tmp_path: Path) -> None:
    workers.sandbox = {"enabled": True, "write": [str(tmp_path / "scripts")]}


def add_submodules(project: Project, origins: Path, kind: str = "named") -> None:
    """Add `vendor/lib` and its own submodule `inner`, and make their URLs unreachable."""
    lib = origins / "lib"
    inner = origins / "inner"
    for origin in (lib, inner):
        project.git("clone", "--quiet", ".", str(origin))
    project.git("-C", str(lib), *SUBMODULE, "add", inner.as_uri(), "inner")
    project.git("-C", str(lib), "commit", "-m", "Add inner")
    if kind == "partial":  # its git directory is also embedded
        (lib / "README").write_text("The clone lacks the previous version.")
        project.git("-C", str(lib), "commit", "-am", "Rewrite")
        project.git("-C", str(lib), "config", "uploadpack.allowFilter", "true")
        project.git("clone", "--quiet", "--filter=blob:none", lib.as_uri(), "vendor/lib")
    options = {"named": ["--name", "the.lib"], "shallow": ["--depth=1"], "partial": []}[kind]
    project.git(*SUBMODULE, "add", *options, lib.as_uri(), "vendor/lib")
    project.git(*SUBMODULE, "update", "--init", "--recursive")
    project.git("commit", "-m", "Add lib", "--", "vendor/lib", ".gitmodules")
    shutil.rmtree(origins)


@pytest.mark.parametrize("kind", ["named", "shallow", "partial"])
def test_submodules_need_no_network(project: Project, workers: Workers, tmp_path: Path, kind: str) -> None:
    def snapshot() -> dict[Path, int]:
        files = (file for name in (".git/modules", "vendor") for file in (project.path / name).rglob("*"))
        return {file: file.stat().st_ctime_ns for file in files if file.is_file()}

    add_submodules(project, tmp_path / "origins", kind)
    before = snapshot()
    workers.workspace = {"setup": UPDATE}
    workers.task("a", f"{HAS_SUBMODULES} && echo a > a.txt")
    workers.drain(check=HAS_SUBMODULES)
    assert project.holds("main:a.txt")
    assert not project.worktree_path("a+1").exists()
    assert snapshot() == before


def test_a_reviewer_has_the_submodules(project: Project, workers: Workers, tmp_path: Path) -> None:
    add_submodules(project, tmp_path / "origins")
    reviewer = Reviewer(workers, tmp_path / "scripts", f"ls vendor/lib/inner > $here/files; {APPROVE}")
    workers.task("a", "echo a > a.txt")
    workers.drain()
    assert "README" in (reviewer.directory / "files").read_text()


def test_the_check_follows_the_users_submodules(project: Project, workers: Workers, tmp_path: Path) -> None:
    """It needs no setup command, and finds a commit that only the checkout has."""
    add_submodules(project, tmp_path / "origins")
    project.git("config", "submodule.active", ".")
    project.git("-C", "vendor/lib", "switch", "--detach")
    for name in "ab":
        project.git("-C", "vendor/lib", "commit", "--allow-empty", "-m", name)
        project.git("commit", "-m", "Update lib", "--", "vendor/lib")
        workers.task(name, f"echo text > {name}.txt")
        workers.drain(check=f"{HAS_SUBMODULES} && test $(git -C vendor/lib log -1 --format=%s) = {name}")
        assert project.holds(f"main:{name}.txt")


def test_a_submodule_entry_reaches_no_other_repository(
    project: Project, workers: Workers, tmp_path: Path
) -> None:
    add_submodules(project, tmp_path / "origins")
    project.git("clone", "--quiet", ".", "private")
    project.git("-C", "private", "commit", "--allow-empty", "-m", "Private")
    project.git("add", "private")
    project.git("config", "-f", ".gitmodules", "submodule.private.path", "private")
    project.git("config", "-f", ".gitmodules", "submodule.private.url", str(project.path / "private"))
    project.git("commit", "-m", "Add an entry", "--", "private", ".gitmodules")
    is_hidden = f"! {UPDATE} private && test ! -e private/README"
    workers.task("a", f"{is_hidden} && echo a > a.txt")
    workers.drain(check=is_hidden)
    assert project.holds("main:a.txt")


def test_only_links_that_the_user_lists_become_files(
    project: Project, workers: Workers, tmp_path: Path
) -> None:
    (outside := tmp_path / "outside").write_text("value")
    project.commit(".gitignore", ".env*\nunlisted*\ntools/")
    project.commit(".worktreeinclude", "unlisted-link")
    project.write("unlisted-file", "value")
    (project.path / "tools").mkdir()
    links: dict[str, str | Path] = {
        **dict.fromkeys((".env", "unlisted-link", "tools/link", "committed-out"), outside),
        "committed-in": "unlisted-file",
        ".env.chain": ".env",
        ".env.out": "committed-out",
        ".env.in": "committed-in",
        ".env.loop": ".env.loop",
        ".env.store": project.env["TESSERA_STORE"],
    }
    for name, target in links.items():
        (project.path / name).symlink_to(target)
    project.git("add", "committed-*")
    project.git("commit", "-m", "Add links", "--", "committed-*")
    workers.workspace = {"copy": [".env*", "tools"]}
    workers.task("a", "find .env* unlisted* tools -type f > a.txt")
    workers.drain(check="grep value .env")
    assert project.git("show", "main:a.txt").split() == [".env", ".env.chain"]


def test_a_failed_preflight_names_outside_links(project: Project, tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (project.path / "data").symlink_to(tmp_path / "data")
    project.commit(".gitignore", "data")
    project.write(
        "swarm.toml",
        "[[agents]]\ncommand = 'true'\n[sandbox]\n[workspace]\ncopy = ['data']\nsetup = 'ls data/'",
    )
    assert "copied links, such as data." in project.run("up", "--drain", code=1)
