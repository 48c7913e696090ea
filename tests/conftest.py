"""What every test may use: a scripted world, and a store on it that must recount at the end."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

import tessera
from tessera.testing import World, temporary_store
from tessera.testing_postgres import Server, database
from tests.support.slow_files import LONG_ONES

TESTS = Path(__file__).parent
os.environ["TESSERA_WAKE_FIND"] = "none"  # no test's service looks at the agents that run on this machine

# A busy machine makes no test fail: how long an example takes, or its making, is no claim of ours.
settings.register_profile("patient", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("patient")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Put the long files first; within a file, and among the others, nothing moves."""
    order = {TESTS / name: place for place, name in enumerate(LONG_ONES)}
    items.sort(key=lambda item: order.get(item.path, len(order)))


@pytest.fixture
def default_signals() -> Iterator[None]:
    """Start child processes with the default handling of SIGINT and SIGHUP, even under `nohup … &`.

    A child inherits an ignored signal, but not a handler. A handler that does nothing therefore resets the
    signal for children and still protects this process.
    """
    ignored = [one for one in (signal.SIGINT, signal.SIGHUP) if signal.getsignal(one) is signal.SIG_IGN]
    for number in ignored:
        signal.signal(number, lambda *_: None)
    yield
    for number in ignored:
        signal.signal(number, signal.SIG_IGN)


@pytest.fixture
def world() -> World:
    """A clock that moves when told."""
    return World()


@pytest.fixture
def store(world: World) -> Iterator[tessera.Tessera]:
    """A new store on the world's clock."""
    with temporary_store(world) as store:
        yield store


@pytest.fixture(scope="session")
def postgres() -> Iterator[str]:
    """The DSN of a real PostgreSQL: that of TESSERA_TEST_DSN, else one started for this process."""
    if given := os.environ.get("TESSERA_TEST_DSN"):
        yield given
        return
    with Server() as server:
        yield server.dsn


@pytest.fixture
def dsn(postgres: str) -> Iterator[str]:
    """The DSN of an empty database of the test's own."""
    with database(postgres) as dsn:
        yield dsn
