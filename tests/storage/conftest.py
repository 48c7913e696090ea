"""SQLite and PostgreSQL store fixtures for the engine tests."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

import tessera
from tessera.testing_postgres import database
from tests.storage.forked import make_store
from tests.storage.verified_store import verified_store


@pytest.fixture
def path(tmp_path: Path) -> str:
    """The path of a SQLite store with the queue `q` and one task."""
    return make_store(str(tmp_path / "store.db"))


@pytest.fixture
def dsn(postgres: str, template_database: str, request: pytest.FixtureRequest) -> Iterator[str]:
    """A new database. It is empty unless the test uses `store`, whose schema is faster to copy."""
    template = template_database if "store" in request.fixturenames else "template0"
    with database(postgres, template=template) as dsn:
        yield dsn


@pytest.fixture
def store(dsn: str) -> Iterator[tessera.Tessera]:
    """A PostgreSQL store with the queue `q`, verified after the test."""
    with verified_store(dsn) as store:
        yield store
