"""A store on each engine, and pages so small that every erasure takes several requests."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

import tessera
from tessera import Tessera
from tessera.erasure import purging, queues, stored_data
from tessera.testing import World
from tests.support.harness import StoreHarness
from tests.support.store_fixtures import *  # noqa: F403
from tests.system.model.engines import D1, Postgres, Sqlite

REMOTE = [pytest.param(name, marks=pytest.mark.external) for name in ("postgres", "d1")]


@pytest.fixture(scope="package", params=["sqlite", *REMOTE])
def shared(request: pytest.FixtureRequest) -> Iterator[tuple[StoreHarness, Tessera]]:
    """Two connections to a store on each engine."""
    engine, world = D1() if request.param == "d1" else Sqlite(), World()
    with Postgres(request.getfixturevalue("postgres")) if request.param == "postgres" else engine as stores:
        url = stores.new_store()
        with (
            tessera.open(url, runtime=world.runtime()) as store,
            tessera.open(url, runtime=world.runtime()) as other,
        ):
            yield StoreHarness(world, Path(), store), other


@pytest.fixture
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shrink the limits of a transaction and of a request."""
    for module in (stored_data, purging, queues):
        monkeypatch.setattr(module, "ERASURE_TRANSACTIONS_MAX", 2)
    monkeypatch.setattr(stored_data, "ERASED_VERSIONS_PAGE", 2)
    monkeypatch.setattr(queues, "REMOVED_ROWS_PAGE", 4)
    monkeypatch.setattr(stored_data, "ERASURE_EVENTS_PAGE", 2)
    monkeypatch.setattr(stored_data, "ERASURE_EVENTS_SCANNED", 9)
