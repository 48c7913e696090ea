"""Fixtures for tests of task functions."""

import pytest

from tessera.testing import World, temporary_store
from tests.durable.pipelines import Pipeline


@pytest.fixture
def pipeline():
    world = World()
    with temporary_store(world) as store:
        yield Pipeline(store, world)
        assert store.verify().findings == []
