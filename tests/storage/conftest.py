"""SQLite and PostgreSQL store fixtures for the engine tests."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

import tessera
from tests.storage.forked import make_store
from tests.storage.round_trips import trips  # noqa: F401
from tests.storage.verified_store import verified_store


@pytest.fixture
def path(tmp_path: Path) -> str:
    """The path of a SQLite store with the queue `q` and one task."""
    return make_store(str(tmp_path / "store.db"))


@pytest.fixture
def store(dsn: str) -> Iterator[tessera.Tessera]:
    """A PostgreSQL store with the queue `q`, verified after the test."""
    with verified_store(dsn) as store:
        yield store
