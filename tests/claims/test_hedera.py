"""The ordered log on a stand-in Hedera network, through the real SDK."""

from __future__ import annotations

import threading
from typing import Any

import msgspec
import pytest

from tessera.claims.hedera_log import HederaLog
from tessera.claims.hedera_mirror import Mirror
from tessera.claims.hedera_network import Network as Nodes
from tessera.claims.hedera_network import parse_network, read_key
from tessera.claims.models import TopicMessage
from tessera.claims.ordered_log import rows_through
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.testing import World
from tests.claims.hedera_stand_in import ACCOUNT, Network
from tests.claims.log_helpers import chained, message
from tests.claims.on_network import done, log_of

pytestmark = pytest.mark.external


def test_message_round_trip(network: Network, log: HederaLog) -> None:
    """A message is appended once and unchanged, its pending proof matches the mirror, and the chain holds."""
    topic = network.add_topic()
    proofs = [done(log.append(topic, message(fencing_token=n))) for n in (1, 2, 3)]
    rows = done(rows_through(log, topic, 0, 3))

    assert [row.message for row in rows] == [message(fencing_token=n) for n in (1, 2, 3)]
    assert {(row.payer_account_id, row.chunk_info) for row in rows} == {(ACCOUNT, None)}
    assert chained(rows)
    for proof, row in zip(proofs, rows, strict=True):
        assert (proof.status, proof.topic_id) == ("pending", topic)
        assert (proof.sequence_number, proof.consensus_timestamp) == (
            row.sequence_number,
            row.consensus_timestamp,
        )
        assert msgspec.convert(proof.running_hash, bytes) == row.running_hash
    assert done(log.payer()) == ACCOUNT
    assert network.receipts.keys() >= {proof.transaction_id for proof in proofs}


def test_created_topic_requires_the_submit_key(network: Network, log: HederaLog) -> None:
    """A topic that the log makes takes the log's messages, and none that another key signed."""
    topic = done(log.make_topic())
    stranger = log_of(network, World(), submit_key=None)

    assert done(log.append(topic, b"x")).sequence_number == 1
    with pytest.raises(Unavailable, match="INVALID_SIGNATURE") as raised:
        done(stranger.append(topic, b"y"))
    assert raised.value.definite
    assert len(network.rows(topic)) == 1
    stranger.close()


def test_concurrent_appends(network: Network, log: HederaLog) -> None:
    """Concurrent appends get distinct sequence numbers."""
    topic = network.add_topic()
    places: list[int] = []
    crew = [
        threading.Thread(
            target=lambda n=n: places.append(
                done(log.append(topic, message(fencing_token=n))).sequence_number
            )
        )
        for n in range(1, 13)
    ]
    for thread in crew:
        thread.start()
    for thread in crew:
        thread.join()

    assert sorted(places) == list(range(1, 13))
    assert chained(msgspec.convert(network.rows(topic), list[TopicMessage]))


def test_multiple_pages_are_read(network: Network, log: HederaLog) -> None:
    """Reading follows the mirror's pagination in order, up to the limit."""
    topic = network.add_topic()
    for n in range(250):
        network.put(topic, b"%d" % n)
    numbers = [row.sequence_number for row in done(log.read(topic))]

    assert numbers == list(range(1, 251))
    assert [row.sequence_number for row in done(log.read(topic, 99, 3))] == [100, 101, 102]


@pytest.mark.parametrize("content", [b"", b"x" * 1_025])
def test_message_over_one_chunk_is_rejected(network: Network, log: HederaLog, content: bytes) -> None:
    """A message larger than one chunk is rejected before it is sent."""
    topic = network.add_topic()
    with pytest.raises(InvalidRequest):
        done(log.append(topic, content))

    assert network.submits == 0
    assert done(log.append(topic, b"x" * 1_024)).sequence_number == 1


def test_settings(tmp_path: Any) -> None:
    """The network setting accepts a name or a list of nodes. Errors never include the private key."""
    (tmp_path / "key").write_text("no key at all\n")

    assert parse_network("testnet") == "testnet"
    assert parse_network("0.0.3=a:1, 0.0.4=b:2") == {"a:1": "0.0.3", "b:2": "0.0.4"}
    assert read_key(str(tmp_path / "key")) == "no key at all"
    for wrong in ("", "moon", "0.0.3", "0.0.3=a:1,", "=a:1"):
        with pytest.raises(InvalidRequest, match="TESSERA_HEDERA_NETWORK"):
            parse_network(wrong)
    with pytest.raises(InvalidRequest, match="none: the private key cannot be read"):
        read_key(str(tmp_path / "none"))
    with pytest.raises(InvalidRequest) as raised:
        Nodes("testnet", ACCOUNT, key="no key at all")
    assert "at all" not in raised.value.detail
    with pytest.raises(InvalidRequest):
        Mirror("mirror.example")
