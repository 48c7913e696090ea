"""A store on each engine, for the tests of senders and recipients."""

from pathlib import Path

import pytest

import tessera
from tessera.testing import World
from tests.erasure.conftest import url  # noqa: F401
from tests.support.harness import StoreHarness

on_every_engine = pytest.mark.parametrize("url", ["sqlite", "postgres", "d1"], indirect=True)


@pytest.fixture
def team(url):  # noqa: F811
    """A harness with the queue `q`, whose store must pass verification afterwards."""
    world = World()
    with tessera.open(url, runtime=world.runtime()) as store:
        harness = StoreHarness(world, Path(url), store)
        harness.queue("q")
        yield harness
        assert store.verify().findings == []
