"""Fixtures for tests that run agents on a git repository."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.team import forking
from tests.support.team.cli_runner import InProcess
from tests.support.team.go_cache import compiled_go  # noqa: F401
from tests.support.team.project import IDENTITY, Project
from tests.support.team.shell_workers import Workers
from tests.support.team.started_team import Team

REAL_POPEN = subprocess.Popen


@pytest.fixture(scope="module", autouse=True)
def fork_python() -> Iterator[None]:
    """Fork the team's Python processes, which saves their imports."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(subprocess, "Popen", forking.Popen)
        yield


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Project]:
    """A new repository with a queue. The test fails if Tessera changes the user's work in it."""
    project = Project(tmp_path)
    for name in ("XDG_STATE_HOME", "SCRIPTED_SESSIONS", *IDENTITY):  # for code that runs in this process
        monkeypatch.setenv(name, project.env[name])
    yield project
    project.store.close()
    project.user.verify()


@pytest.fixture
def cli(project: Project, capfd: pytest.CaptureFixture[str]) -> InProcess:
    """Runs `tessera` commands for the project without starting a process."""
    return InProcess(project, capfd)


@pytest.fixture
def workers(project: Project) -> Workers:
    """An agent worker and a lander for the project that run in this process."""
    return Workers(project)


@pytest.fixture
def origin(project: Project, tmp_path: Path) -> Path:
    """The path of a bare repository that is the project's remote `origin` and has its `main`."""
    path = tmp_path / "origin.git"
    project.git("init", "--quiet", "--bare", "--initial-branch=main", str(path))
    project.git("remote", "add", "origin", str(path))
    project.git("push", "--quiet", "--set-upstream", "origin", "main")
    return path


@pytest.fixture
def team(project: Project, monkeypatch: pytest.MonkeyPatch) -> Iterator[Team]:
    """The project, ready for `tessera team`. Its processes are not forked, because tests look for them."""
    monkeypatch.setattr(subprocess, "Popen", REAL_POPEN)
    with Team(project) as team:
        yield team
