"""Unpack the data of a released version."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tessera.testing.postgres import database
from tests.system.cloudflare.databases import Databases
from tests.system.released.fixtures import HERE, VERSIONS, unpack


@pytest.fixture(params=VERSIONS)
def released(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A directory with a copy of the data that one released version stored."""
    return unpack(HERE / f"{request.param}.tar.xz", tmp_path)


@pytest.fixture(params=["sqlite", "postgres", "d1"])
def url(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[str]:
    """The URL of a new store on each engine."""
    with ExitStack() as stack:
        if request.param == "postgres":
            yield stack.enter_context(database(request.getfixturevalue("postgres")))
        elif request.param == "d1":
            yield stack.enter_context(Databases(1)).urls[0]
        else:
            yield str(tmp_path / "store.db")
