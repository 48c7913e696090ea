"""Fixtures for a stand-in Hedera network with injectable faults, and a log on it."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tessera.features.lite.hedera_log import HederaLog
from tessera.testing import World
from tests.features.lite.hedera_stand_in import Network, running
from tests.features.lite.on_network import log_of


@pytest.fixture(scope="module")
def shared_network() -> Iterator[Network]:
    """The stand-in network, shared between tests."""
    with running() as network:
        yield network


@pytest.fixture
def network(shared_network: Network) -> Iterator[Network]:
    """The stand-in network with all faults cleared."""
    shared_network.behave()
    yield shared_network
    shared_network.behave()


@pytest.fixture
def log(network: Network, world: World) -> Iterator[HederaLog]:
    """A log on the network."""
    log = log_of(network, world)
    yield log
    log.close()
