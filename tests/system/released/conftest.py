"""Unpack the data of a released version."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.system.released.fixtures import HERE, VERSIONS, unpack


@pytest.fixture(params=VERSIONS)
def released(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A directory with a copy of the data that one released version stored."""
    return unpack(HERE / f"{request.param}.tar.xz", tmp_path)
