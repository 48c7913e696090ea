"""Fixtures shared by the tests of operations."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tessera import Tessera
from tessera.queue.models import Lease
from tessera.testing import World
from tests.support.harness import StoreHarness


@pytest.fixture(scope="session")
def new_store(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A template store file with the queue `q`. Copying it is faster than creating a store for each test."""
    path = tmp_path_factory.mktemp("new") / "store.db"
    StoreHarness.at(path).store.close()
    return path


@pytest.fixture
def harness(tmp_path: Path, new_store: Path) -> Iterator[StoreHarness]:
    """A new store with the queue `q`. Teardown checks its counts against a recount."""
    harness = StoreHarness.at(Path(shutil.copy(new_store, tmp_path / "store.db")))
    yield harness
    assert harness.store.counts(recount=True).agree
    harness.store.close()


@pytest.fixture
def store(harness: StoreHarness) -> Tessera:
    """The store with the queue `q`."""
    return harness.store


@pytest.fixture
def world(harness: StoreHarness) -> World:
    """The store's simulated clock."""
    return harness.world


@pytest.fixture
def lease(harness: StoreHarness) -> Lease:
    """The live lease of task `t`, with fencing token 1."""
    return harness.leased(task_id="t")
