"""`harness` has a SQLite store with the queue `q`, and `store` is an empty store on each engine."""

import pytest

import tessera
from tests.data.recall.indexed_texts import indexed_store  # noqa: F401
from tests.support.store_fixtures import harness, new_store  # noqa: F401
from tests.system.cloudflare.databases import Databases


@pytest.fixture
def d1_url():
    with Databases() as databases:
        yield databases.urls[0]


@pytest.fixture(params=["sqlite", "postgres", "d1"])
def store(request, tmp_path):
    fixture = {"postgres": "dsn", "d1": "d1_url"}.get(request.param)
    with tessera.open(request.getfixturevalue(fixture) if fixture else tmp_path / "store.db") as store:
        yield store
