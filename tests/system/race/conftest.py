"""Fixtures that open one SQLite file with both engines, so the two handles compete like two processes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

import tessera
from tessera.testing import World, open_on_loop
from tests.system.crash.invariants import assert_consistent

BACKOFF = dict(backoff_base_seconds=0, backoff_cap_seconds=0)


@pytest.fixture
def path(tmp_path: Path) -> str:
    """The path of a new store with a queue `q`."""
    path = str(tmp_path / "store.db")
    with tessera.open(path) as store:
        store.define_queue("q", max_attempts=20, **BACKOFF)
    return path


@pytest.fixture
def handles(path: str) -> Iterator[list[tessera.Tessera]]:
    """Two handles on the store, on the real clock. The store must be consistent after the test."""
    pair = [tessera.open(path), open_on_loop(path)]
    yield pair
    for handle in pair:
        handle.close()
    assert_consistent(path)


@pytest.fixture
def scripted(tmp_path: Path, world: World) -> Iterator[list[tessera.Tessera]]:
    """Two handles on a separate store, on the simulated clock."""
    path = str(tmp_path / "scripted.db")
    pair = [tessera.open(path, runtime=world.runtime()), open_on_loop(path, runtime=world.runtime())]
    pair[0].define_queue("q", heartbeat_seconds=10, miss_limit=1, max_attempts=20, **BACKOFF)
    yield pair
    for handle in pair:
        handle.close()
    assert_consistent(path)
