"""What tests of agents on a repository share."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.swarm.project import Project


@pytest.fixture
def project(tmp_path: Path) -> Iterator[Project]:
    """A new repository with a queue."""
    project = Project(tmp_path)
    yield project
    project.store.close()
