"""Lite claims on an ordered log: uncertain submissions, and messages that are not valid claims."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from tessera.claims.claim_message import decode
from tessera.claims.models import ChunkInfo
from tessera.claims.rules import winners
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.limits import INTEGER_MAX, TOPIC_MESSAGE_BYTES_MAX
from tessera.library import Tessera
from tessera.testing import World
from tests.claims.hedera_stand_in import Network, running
from tests.claims.log_helpers import message, rows
from tests.claims.on_network import store_on, topic_of
from tests.claims.workspace_helpers import ROLE, claims, fresh, messages, put, set_up_workspace, won

pytestmark = pytest.mark.external


@pytest.fixture
def network() -> Iterator[Network]:
    """A private stand-in Hedera network."""
    with running() as network:
        yield network


@pytest.fixture
def on_hedera(
    network: Network, tmp_path: Path, world: World, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Tessera]:
    """A store that sends its claims to the stand-in network."""
    with store_on(network, tmp_path, world, monkeypatch) as store:
        yield store


@pytest.mark.parametrize(
    "faults", [["lost after"], ["lost before"], ["late"], ["lost after", "BUSY", "lost before"]]
)
def test_c03_uncertain_submission_is_not_duplicated(
    on_hedera: Tessera, network: Network, faults: list[str]
) -> None:
    """C03: a submission with an unknown outcome is looked up before a resend, so one message wins once."""
    put(on_hedera)
    network.faults[:] = faults
    response = won(on_hedera)
    (row,) = network.rows(topic_of(on_hedera))
    (claim,) = claims(on_hedera)

    assert (claim.state, claim.claim_id) == ("claimed", response.claim_id)
    assert response.proof.sequence_number == row["sequence_number"] == 1
    assert on_hedera.claim_next("drafts", "agt_bob", fresh()).status == "no_tasks"


def test_c05_busy_until_message_expires(on_hedera: Tessera, network: Network) -> None:
    """C05: a submission that is never accepted leaves nothing behind.

    A message repeated under another transaction neither wins again nor counts as a competing claim.
    """
    task_id = put(on_hedera)
    network.faults[:] = ["BUSY"] * 1_000
    with pytest.raises(Unavailable) as raised:
        on_hedera.claim_next("drafts", "agt_ann", "once")
    network.faults.clear()
    topic = topic_of(on_hedera)
    assert raised.value.definite
    assert network.rows(topic) == []

    first = won(on_hedera, agent="agt_bob")
    network.put(topic, msgspec.convert(network.rows(topic)[0]["message"], bytes))
    (found,) = on_hedera.verify_topics().topics
    assert first.task_id == task_id
    assert (found.finding, found.rows, found.contests) == (None, 2, 1)
    assert on_hedera.claim_next("drafts", "agt_ann", fresh()).status == "no_tasks"


def test_c06_message_size_limits(store: Tessera) -> None:
    """C06: a claim with the longest ids fits in one chunk.

    A larger message is rejected before it is sent, and one chunk of a multi-chunk message is not a claim.
    """
    workspace_id = "ws_" + "w" * 64
    agent = "agt_" + "a" * 64
    queue = "q" * 64
    set_up_workspace(store, workspace_id, queue, agent)
    put(store, workspace_id, queue, task_id="t" * 128)
    response = store.claim_next(queue, agent, "k" * 255, lease_seconds=3_600)
    (row,) = store.topic_messages(ROLE).messages
    longest = message(claim_id="clm_" + "f" * 40, fencing_token=INTEGER_MAX, lease_seconds=INTEGER_MAX)

    assert response.status == "claimed"
    assert len(row.message) < len(longest) < TOPIC_MESSAGE_BYTES_MAX
    (whole,) = rows([longest])
    assert len(winners([whole], {whole.payer_account_id})) == 1
    part = msgspec.structs.replace(whole, chunk_info=ChunkInfo(number=1, total=2))
    assert winners([part], {part.payer_account_id}) == {}
    with pytest.raises(InvalidRequest):
        message(claim_id="clm_" + "f" * 1_000)


def test_c08_mirror_returns_404_for_existing_row(
    on_hedera: Tessera, network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    """C08: while the mirror returns 404 for an existing row, the claim is neither lost nor given to a rival.

    Once the mirror recovers, the proof has the exact sequence number and nanosecond timestamp.
    """
    task_id = put(on_hedera)
    take = network.take

    def take_and_fail(request: object) -> int:
        network.mirror_status = 404
        return take(request)

    monkeypatch.setattr(network, "take", take_and_fail)
    for agent in ("agt_ann", "agt_bob"):
        with pytest.raises(Unavailable, match="HTTP 404"):
            on_hedera.claim_next("drafts", agent, "once")

    network.mirror_status = 200
    response = on_hedera.claim_next("drafts", "agt_ann", "once")
    for _ in range(100):  # each poll advances the store's clock
        if response.status == "claimed":
            break
        on_hedera.recover_claims()
        response = on_hedera.claim_next("drafts", "agt_ann", "once")
    row = network.rows(topic_of(on_hedera))[0]
    assert (response.status, response.task_id) == ("claimed", task_id)
    assert (response.proof.sequence_number, response.proof.consensus_timestamp) == (
        1,
        row["consensus_timestamp"],
    )
    assert len(row["consensus_timestamp"].rpartition(".")[2]) == 9


FORBIDDEN = ("task_title", "task_input", "brief_ref", "plan_json", "artifact_ref", "completion_summary")


def test_c13_the_schema_is_an_allow_list(store: Tessera) -> None:
    """C13: a message with a forbidden field is not a claim, and unsuccessful claims write no message.

    The field is tried as an extra key, nested, in different case, and inside the value of an allowed field.
    """
    right = json.loads(message())
    for name in FORBIDDEN:
        for wrong in (
            {name: "x"},
            {name.title(): "x"},
            {"task": {name: "x"}},
            {"agent": f"agt_{name}"},
            {"task": f"task_{name}"},
            {"claim_id": f"clm_{name}"},
        ):
            assert decode(msgspec.json.encode({**right, **wrong})) is None
    set_up_workspace(store)
    store.define_agent("ws_a", "agt_off", [ROLE], active=False)
    assert store.claim_next("drafts", "agt_ann", fresh()).status == "no_tasks"
    put(store, required_capabilities=["french"])
    for agent, role_ids in (
        ("agt_off", None),
        ("agt_ann", None),
        ("agt_ann", ["role_none"]),
        ("agt_x", None),
    ):
        assert store.claim_next("drafts", agent, fresh(), role_ids).status == "rejected"

    assert messages(store) == []
