"""Fixtures for tests that run agents on a git repository."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.swarm.cli_runner import InProcess
from tests.swarm.project import IDENTITY, Project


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
