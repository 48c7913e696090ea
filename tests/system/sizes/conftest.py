"""One store per engine, shared by the tests of a module. Each test uses its own names."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count

import pytest

import tessera
from tessera.testing import World
from tessera.testing.postgres import database
from tests.system.cloudflare.databases import Databases
from tests.system.sizes.queue_fixture import QueueFixture
from tests.system.sizes.table import ENGINES, LONG

_numbers = count(1)


@pytest.fixture(scope="module", params=ENGINES)
def url(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The URL of a new store on each engine."""
    if request.param == "postgres":
        with database(request.getfixturevalue("postgres")) as dsn:
            yield dsn
    elif request.param == "d1":
        with Databases() as databases:
            yield databases.urls[0]
    else:
        yield str(tmp_path_factory.mktemp("sizes") / "store.db")


@pytest.fixture(scope="module")
def shared_fixture(url: str) -> Iterator[QueueFixture]:
    """A store on a simulated clock. Its counts must match a recount after the last test."""
    world = World()
    with tessera.open(url, runtime=world.runtime()) as store:
        yield QueueFixture(store, world)
        assert store.counts(recount=True).agree
        if LONG:
            verified = store.verify()
            assert verified.ok, verified


@pytest.fixture
def fixture(shared_fixture: QueueFixture) -> QueueFixture:
    """The shared store with a new, empty queue."""
    return shared_fixture.with_queue(f"q{next(_numbers)}")
