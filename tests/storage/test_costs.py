"""Tests that query cost does not grow with store size, measured in SQLite VM steps."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

import tessera
from benchmarks import lists
from tests.storage.vm_steps import steps


@pytest.fixture(scope="module")
def stores(tmp_path_factory: pytest.TempPathFactory) -> Any:
    """A small and a large store with finished tasks, records and objects."""
    directory: Path = tmp_path_factory.mktemp("costs")
    with (
        lists.store(str(directory / "small.db"), 200) as small,
        lists.store(str(directory / "large.db"), 4_000) as large,
    ):
        yield small, large


@pytest.mark.parametrize("name", lists.queries(None, 100))
def test_query_cost_is_independent_of_store_size(
    stores: tuple[tessera.Tessera, tessera.Tessera], name: str
) -> None:
    """Late pages, rare states and kinds, and statistics take no more steps in a large store."""
    small, large = stores
    few = steps(small, lists.queries(small, 200)[name])
    many = steps(large, lists.queries(large, 4_000)[name])
    assert many <= 1.2 * few + 50
