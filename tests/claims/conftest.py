"""Fixtures for a stand-in Hedera network with injectable faults, and a log on it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

from tessera.testing import World

# The fixtures import Hedera's SDK when they are used, because `make test` does not install it.
if TYPE_CHECKING:
    from tessera.claims.hedera_log import HederaLog
    from tests.claims.hedera_stand_in import Network


@pytest.fixture(scope="module")
def shared_network() -> Iterator[Network]:
    """The stand-in network, shared between tests."""
    from tests.claims.hedera_stand_in import running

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
    from tests.claims.on_network import log_of

    log = log_of(network, world)
    yield log
    log.close()
