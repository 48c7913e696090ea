"""The Hedera log under network faults: retries, rejections and uncertain outcomes."""

from __future__ import annotations

import threading
from typing import Any

import pytest

from tessera.claims.hedera_log import HederaLog
from tessera.claims.hedera_mirror import Mirror
from tessera.claims.hedera_network import Network as Nodes
from tessera.claims.hedera_network import SendOutcome
from tessera.claims.ordered_log import rows_through
from tessera.core.errors import Unavailable
from tessera.testing import World
from tests.claims.hedera_stand_in import ACCOUNT, NODES, Network
from tests.claims.log_helpers import message
from tests.claims.on_network import done, log_of

pytestmark = pytest.mark.external


@pytest.mark.parametrize("fault", ["lost after", "lost before", "BUSY", "PLATFORM_TRANSACTION_NOT_CREATED"])
def test_resent_message_is_recorded_once(network: Network, log: HederaLog, fault: str) -> None:
    """A lost response, a lost request and a busy node each result in exactly one message and proof."""
    topic = network.add_topic()
    network.faults[:] = [fault]
    proof = done(log.append(topic, message()))

    assert proof.sequence_number == len(network.rows(topic)) == 1
    assert network.submits >= 1
    assert done(log.append(topic, message(fencing_token=2))).sequence_number == 2


def test_late_message_is_recorded_once(network: Network, log: HederaLog) -> None:
    """A message that is accepted late, while it is being resent, appears only once."""
    topic = network.add_topic()
    network.faults[:] = ["late"]
    proof = done(log.append(topic, message()))

    assert proof.sequence_number == len(network.rows(topic)) == 1


def test_mirror_replaces_a_missing_receipt(network: Network, log: HederaLog) -> None:
    """If the receipt is gone, the message is found on the mirror instead of being sent again."""
    topic = network.add_topic()
    network.put(topic, b"before", payer="0.0.666")
    network.mute = True
    proof = done(log.append(topic, message()))

    assert (proof.sequence_number, len(network.rows(topic)), network.submits) == (2, 2, 1)
    assert proof.consensus_timestamp == network.rows(topic)[1]["consensus_timestamp"]


def test_outcome_is_uncertain_without_receipt_or_mirror(network: Network, log: HederaLog) -> None:
    """Without a receipt or mirror, an accepted message is neither sent again nor reported as lost."""
    topic = network.add_topic()
    network.mute = True
    network.shown = 0
    with pytest.raises(Unavailable) as raised:
        done(log.append(topic, message()))
    network.shown = 1

    assert not raised.value.definite
    assert network.submits == 1
    assert [row.message for row in done(log.read(topic))] == [message()]


def test_lagging_mirror_delays_confirmation(network: Network, log: HederaLog) -> None:
    """While the mirror lags, a proof has no consensus time and reading its rows asks for a retry."""
    topic = network.add_topic()
    network.shown = 0
    proof = done(log.append(topic, message()))
    with pytest.raises(Unavailable) as raised:
        done(rows_through(log, topic, 0, 1))
    network.shown = 1

    assert (proof.sequence_number, proof.consensus_timestamp) == (1, None)
    assert not raised.value.definite
    assert len(done(rows_through(log, topic, 0, 1))) == 1


@pytest.mark.parametrize("status", [429, 500, 503])
def test_mirror_error_keeps_the_proof_valid(network: Network, log: HederaLog, status: int) -> None:
    """A mirror error does not invalidate the proof from the receipt, and reading reports the error."""
    topic = network.add_topic()
    network.mirror_status = status
    proof = done(log.append(topic, message()))

    assert (proof.sequence_number, proof.consensus_timestamp) == (1, None)
    with pytest.raises(Unavailable, match=str(status)):
        done(log.read(topic))


@pytest.mark.parametrize(
    ("fault", "status"),
    [("INSUFFICIENT_PAYER_BALANCE", "INSUFFICIENT_PAYER_BALANCE"), ("INVALID_TOPIC_ID", "INVALID_TOPIC_ID")],
)
def test_precheck_failure_is_definite(network: Network, log: HederaLog, fault: str, status: str) -> None:
    """A precheck failure is a definite error that includes the network's status."""
    topic = network.add_topic()
    network.faults[:] = [fault]
    with pytest.raises(Unavailable, match=status) as raised:
        done(log.append(topic, message()))

    assert raised.value.definite
    assert network.rows(topic) == []


def test_rejection_after_an_uncertain_send_is_not_definite(network: Network, log: HederaLog) -> None:
    """A rejection is not definite if an earlier attempt may have succeeded."""
    topic = network.add_topic()
    network.faults[:] = ["lost after", "TRANSACTION_EXPIRED"]
    proof = done(log.append(topic, message()))

    assert proof.sequence_number == len(network.rows(topic)) == 1


def test_fee_is_capped(network: Network, world: World) -> None:
    """The fee limit is signed into the message, and a limit that is too low is rejected."""
    topic = network.add_topic()
    stingy = log_of(network, world, fee_hbar_max=0.001)
    with pytest.raises(Unavailable, match="INSUFFICIENT_TX_FEE") as raised:
        done(stingy.append(topic, message()))

    assert raised.value.definite
    assert network.rows(topic) == []
    stingy.close()


def test_an_unknown_topic(network: Network, log: HederaLog) -> None:
    """Appending to an unknown topic is a definite error, and reading it returns no rows."""
    with pytest.raises(Unavailable, match="INVALID_TOPIC_ID") as raised:
        done(log.append("0.0.9", message()))

    assert raised.value.definite
    assert done(log.read("0.0.9")) == []


def test_unreachable_network_fails_the_append(world: World, closed_port: int, unreachable_url: str) -> None:
    """An append to an unreachable network is never reported as successful."""
    nodes = Nodes({f"127.0.0.1:{closed_port}": NODES[0]}, ACCOUNT, key="11" * 32)
    log = HederaLog(nodes, Mirror(unreachable_url), world.runtime())
    with pytest.raises(Unavailable):
        done(log.append("0.0.5001", message()))
    with pytest.raises(Unavailable, match="mirror"):
        done(log.read("0.0.5001"))
    log.close()


def test_a_busy_topic_without_a_receipt(network: Network, log: HederaLog) -> None:
    """A message without a receipt is found however many others came at the same time."""
    topic = network.add_topic()
    network.mute = True
    for n in range(230):
        network.put(topic, b"%d" % n, payer="0.0.666")

    assert done(log.append(topic, message())).sequence_number == 231
    assert network.submits == 1


def test_mismatched_mirror_message_fails_the_append(network: Network, log: HederaLog) -> None:
    """The append fails if the mirror has a different message at the receipt's position."""
    topic = network.add_topic()
    ours = network.put

    def theirs(topic_id: str, content: bytes, *more: Any) -> Any:
        return ours(topic_id, b"another", *more)

    network.put = theirs
    with pytest.raises(Unavailable, match="returned different data") as raised:
        done(log.append(topic, message()))
    network.put = ours

    assert not raised.value.definite


def test_repeating_mirror_page_is_an_error(network: Network, log: HederaLog) -> None:
    """A mirror that keeps returning the same page causes an error instead of an endless loop."""
    topic = network.add_topic()
    for n in range(3):
        network.put(topic, b"%d" % n)
    network.stuck = True
    with pytest.raises(Unavailable, match="the same page instead of the next"):
        done(log.read(topic, 5))


def test_custom_topic_fees_are_capped(network: Network, log: HederaLog) -> None:
    """Custom fees are capped, so that a topic's owner cannot charge the account arbitrary amounts."""
    topic = network.add_topic()
    network.topics[topic].fee = 1
    with pytest.raises(Unavailable, match="MAX_CUSTOM_FEE_LIMIT_EXCEEDED") as raised:
        done(log.append(topic, message()))

    assert raised.value.definite
    assert (network.charged, network.rows(topic)) == (0, [])


@pytest.mark.parametrize("busy", NODES)
def test_busy_node_is_skipped_on_retry(network: Network, log: HederaLog, busy: str) -> None:
    """A retry goes to a different node."""
    topic = network.add_topic()
    network.busy = {busy}
    for token in range(1, 5):
        assert done(log.append(topic, message(fencing_token=token))).sequence_number == token

    assert network.submits <= 8


def test_custom_network_keeps_its_nodes(network: Network, log: HederaLog) -> None:
    """The SDK keeps the configured nodes after an invalid-node error."""
    topic = network.add_topic()
    network.faults[:] = ["INVALID_NODE_ACCOUNT"]

    assert done(log.append(topic, message())).sequence_number == 1
    assert done(log.append(topic, message(fencing_token=2))).sequence_number == 2


def test_rows_stop_at_a_gap(network: Network, log: HederaLog) -> None:
    """Rows after a gap in the mirror's data are not used."""
    topic = network.add_topic()
    for number in range(1, 5):
        network.put(topic, b"%d" % number)
    network.hidden = {3}
    assert [row.sequence_number for row in done(log.read(topic))] == [1, 2]
    with pytest.raises(Unavailable, match="cannot be read back from the log yet"):
        done(rows_through(log, topic, 0, 4))

    network.hidden = set()
    assert len(done(rows_through(log, topic, 0, 4))) == 4


def test_a_mirror_with_short_pages(network: Network, log: HederaLog, monkeypatch: pytest.MonkeyPatch) -> None:
    """A message without a receipt is found on a mirror whose pages are shorter than asked."""
    topic = network.add_topic()
    network.page_rows_max = 25
    network.mute = True
    take = network.take

    def crowded(request: Any) -> int:
        for number in range(40):
            network.put(topic, b"%d" % number, payer="0.0.666")
        return take(request)

    monkeypatch.setattr(network, "take", crowded)
    assert done(log.append(topic, message())).sequence_number == 41


def test_receipt_polling_does_not_back_off(network: Network, world: World) -> None:
    """Receipt polling does not back off exponentially, so a receipt on the sixth poll is found in time."""
    nodes = log_of(network, world)._network
    signed = nodes.sign(network.add_topic(), message())
    assert nodes.submit(signed, 0)[0] is SendOutcome.ACCEPTED
    network.unready = 5

    assert nodes.placed(signed).sequence_number == 1
    assert network.unready == 0
    nodes.close()


def test_slow_node_discovery_does_not_block_calls(
    network: Network, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """During node discovery, calls fail with a definite error. Discovery continues for later calls."""
    nodes = log_of(network, world)._network
    known = threading.Event()
    opens = nodes._open
    monkeypatch.setattr("tessera.claims.hedera_network.ATTEMPT_SECONDS", 0.05)
    monkeypatch.setattr(nodes, "_open", lambda: known.wait(120) and opens())
    topic = network.add_topic()
    with pytest.raises(Unavailable, match="still being looked up") as raised:
        nodes.sign(topic, message())
    assert raised.value.definite

    known.set()
    monkeypatch.setattr("tessera.claims.hedera_network.ATTEMPT_SECONDS", 10.0)
    assert nodes.sign(topic, message()).for_nodes
    nodes.close()


@pytest.mark.parametrize(("skew_seconds", "advice"), [(-3_600, "ahead"), (3_600, "behind")])
def test_a_wrong_clock_is_named(network: Network, log: HederaLog, skew_seconds: int, advice: str) -> None:
    network.skew_seconds = skew_seconds
    for operation in (log.make_topic(), log.append(network.add_topic(), message())):
        with pytest.raises(Unavailable, match=f"clock, which is {advice}"):
            done(operation)
