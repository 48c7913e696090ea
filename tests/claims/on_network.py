"""Helpers that create logs and stores on the stand-in Hedera network."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.claims.hedera_log import HederaLog
from tessera.claims.hedera_mirror import Mirror
from tessera.claims.hedera_network import Network as Nodes
from tessera.library import Tessera
from tessera.storage.operations import Answer, Operation
from tessera.testing import World
from tests.claims.hedera_stand_in import ACCOUNT, Network
from tests.claims.workspace_helpers import set_up_workspace


def log_of(network: Network, world: World, **more: Any) -> HederaLog:
    """Create a log on the network, with its own connections and a simulated clock."""
    keys = {"key": network.key.to_string_raw(), "submit_key": network.submit_key.to_string_raw(), **more}
    nodes = Nodes(network.nodes, ACCOUNT, **keys)
    return HederaLog(nodes, Mirror(network.mirror_url), world.runtime())


def done(act: Operation[Answer]) -> Answer:
    """Run an operation that needs no store and return its result."""
    try:
        step = next(act)
        while True:
            assert step.outside
            try:
                came = step.compute()
            except Exception as error:
                step = act.throw(error)
            else:
                step = act.send(came)
    except StopIteration as end:
        return end.value


def settings(network: Network, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The environment of a store on the network."""
    for name, key in (("key", network.key), ("submit", network.submit_key)):
        (directory / name).write_text(key.to_string_raw() + "\n")
    nodes = ",".join(f"{account}={place}" for place, account in network.nodes.items())
    for name, value in {
        "LITE_LOG": "hedera",
        "HEDERA_NETWORK": nodes,
        "HEDERA_ACCOUNT": ACCOUNT,
        "HEDERA_KEY_FILE": str(directory / "key"),
        "HEDERA_SUBMIT_KEY_FILE": str(directory / "submit"),
        "LITE_MIRROR": network.mirror_url,
    }.items():
        monkeypatch.setenv(f"TESSERA_{name}", value)


@contextmanager
def store_on(
    network: Network, directory: Path, world: World, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Tessera]:
    """A store with a role whose topic is on the network; at the end its counts must agree."""
    settings(network, directory, monkeypatch)
    monkeypatch.setattr("tessera.claims.claim_next.CLAIM_POLLS_MAX", 5)  # polls of a lagging mirror
    with tessera.open(str(directory / "store.db"), runtime=world.runtime()) as store:
        set_up_workspace(store, topic_id=store.make_topic())
        yield store
        assert store.counts(recount=True).agree


def topic_of(store: Tessera) -> str:
    """Return the role's topic id."""
    return store.workspace("ws_a").roles[0].topic_id
