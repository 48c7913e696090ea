"""Fixtures for tests of task functions."""

from types import SimpleNamespace

import pytest

from tessera.testing import World, temporary_store
from tests.durable.pipelines import Pipeline


@pytest.fixture
def pipeline():
    world = World()
    with temporary_store(world) as store:
        yield Pipeline(store, world)
        assert store.verify().findings == []


@pytest.fixture
def simulated_pipeline(cluster):
    """A pipeline whose timers and threads also run on simulated time."""
    return Pipeline(cluster.store, SimpleNamespace(pass_seconds=cluster.sleep))
