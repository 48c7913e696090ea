"""A store on each engine, shared by the tests of a module, and a leased parent task for each test."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count

import pytest

import tessera
from tessera.testing import World
from tests.queue.waits.family import Family
from tests.support.store_fixtures import *  # noqa: F403
from tests.system.model.engines import D1, Postgres, Sqlite

_numbers = count(1)
REMOTE = [
    pytest.param("postgres", marks=pytest.mark.external),
    pytest.param("d1", marks=[pytest.mark.external, pytest.mark.slow]),
]


@pytest.fixture(scope="module", params=["sqlite", *REMOTE])
def url(request: pytest.FixtureRequest) -> Iterator[str]:
    """The URL of a new store on each engine."""
    engine = D1() if request.param == "d1" else Sqlite()
    with Postgres(request.getfixturevalue("postgres")) if request.param == "postgres" else engine as stores:
        yield stores.new_store()


@pytest.fixture(scope="module")
def shared(url: str) -> Iterator[tuple[tessera.Tessera, World]]:
    """A store and its simulated clock. The store is verified after the last test."""
    world = World()
    with tessera.open(url, runtime=world.runtime()) as store:
        yield store, world
        verified = store.verify()
        assert verified.ok, verified


@pytest.fixture
def family(shared: tuple[tessera.Tessera, World]) -> Family:
    """A leased parent in a new queue."""
    return Family(*shared, f"q{next(_numbers)}")
