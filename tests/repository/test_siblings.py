"""A worktree has what the checkout has around it: dependencies beside it, and its name."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

import pytest

from tessera.repository import config
from tests.support.team.in_process import invoke
from tests.support.team.init_repository import Repository, repository  # noqa: F401
from tests.support.team.project import Project
from tests.support.team.sandbox_worktrees import prepared
from tests.support.team.shell_workers import Workers

# ruff: noqa: F811 - the imported fixture is an argument of the tests

YARN = Path(__file__).parents[2].joinpath(".venv/package-managers/node_modules/yarn/bin").resolve()


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("package.json", '{"dependencies": {"a": "file:../fare"}, "scripts": {"a": "cd ../other"}}'),
        ("apps/web/package.json", '{"dependencies": {"a": "link:../../../fare"}}'),
        ("requirements.txt", "-e ../fare[test]\n# -e ../other"),
        ("requirements/dev.txt", "../fare"),
        ("pyproject.toml", "[tool.uv.sources]\na = { path = '../fare', editable = true }"),
        ("Cargo.toml", '[dependencies]\na = { path = "../fare" }\nb = { path = "../secrets" }'),
        ("go.mod", "replace example.org/a => ../fare\nreplace example.org/b => ../"),
    ],
)
def test_init_lets_the_sandbox_read_dependencies(repository: Repository, name: str, text: str) -> None:
    """So can their own dependencies be read, but no directory that is not a package."""
    beside = {"fare/go.mod": "replace a => ../base", "base/go.mod": "", "other/go.mod": "", "secrets/key": ""}
    repository.write({f"../{path}": content for path, content in (beside | {"go.mod": ""}).items()})
    repository.commit({name: text})
    assert '\nread = ["../base", "../fare"]' in repository.init("--print")


@pytest.mark.external
def test_a_change_lands_with_npms_dependency_beside_the_repository(
    project: Project, workers: Workers, tmp_path: Path
) -> None:
    project.write("../fare/package.json", '{"name": "fare", "version": "1.0.0"}')
    project.write("../fare/index.js", "exports.price = 3")
    test = "node -e \"process.exit(require('fare').price - 3)\""
    project.commit(".gitignore", "node_modules")
    project.commit(
        "package.json", json.dumps({"scripts": {"test": test}, "dependencies": {"fare": "file:../fare"}})
    )
    subprocess.run(["npm", "install", "--offline", "--no-audit"], cwd=project.path, check=True)
    project.commit("package-lock.json", (project.path / "package-lock.json").read_text())
    invoke(project, "init", "--agent", "sh")
    settings = config.read(project.path / config.FILE)
    workers.workspace = {"setup": settings.workspace.commands}
    workers.sandbox = {"read": list(settings.sandbox.read), "write": [str(tmp_path / "scripts")]}
    workers.task("a", "npm test; touch ../fare/written || touch a")

    workers.drain(check=settings.landing.check)

    assert "a" in project.files()


@pytest.mark.external
def test_setuptools_may_write_to_a_copy_of_a_sibling(project: Project) -> None:
    original = project.write("../fare/setup.py", "original")
    workspaces, worktree = prepared(project, {"read": ["../fare"]}, setup="mkdir ../fare/fare.egg-info")
    assert workspaces.launcher(worktree).run("cat ../fare/setup.py", timeout=60).output == "original"
    assert os.listdir(original.parent) == ["setup.py"]


@pytest.mark.external
def test_a_sibling_reveals_nothing_that_is_hidden(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(project.write("../home/.ssh/key", "private").parents[1]))
    workspaces, worktree = prepared(project, {"read": ["../home"]})
    assert not workspaces.launcher(worktree).run("cat ../home/.ssh/key", timeout=60).ok


@pytest.mark.external
def test_a_backend_without_mounts_gets_a_link(project: Project, workers: Workers, tmp_path: Path) -> None:
    project.write("../fare/price", "3")
    workers.sandbox = {"wrapper": ["env"], "network": "open", "read": ["../fare"]}
    workers.task("a", "cp ../fare/price a")
    workers.drain(check="cmp a ../fare/price")
    assert project.git("show", "main:a") == "3"


@pytest.mark.costly
def test_the_check_runs_in_a_directory_with_the_checkouts_name(project: Project, workers: Workers) -> None:
    workers.task("a", "touch a")
    workers.drain(check=f'test "$(basename "$(pwd -P)")" = {project.path.name}')
    assert "a" in project.files()


@pytest.mark.external
def test_yarn_does_not_warn_about_the_sandbox(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    """Tests may compare what it prints."""
    monkeypatch.setenv("PATH", str(YARN), prepend=":")
    project.commit("package.json", '{"private": true, "scripts": {"test": "true"}}')
    workspaces, worktree = prepared(project)
    result = workspaces.launcher(worktree).run("yarn --version && yarn test", timeout=120)
    assert (result.ok, result.output[:2]) == (True, "1.")
    assert "warning" not in result.output
