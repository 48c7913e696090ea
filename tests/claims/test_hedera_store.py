"""A store whose lite claims are decided on a Hedera network and verified from its mirror."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.cli.lite.claims import _log_position
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.library import Tessera
from tessera.testing import World
from tests.claims.hedera_stand_in import ACCOUNT, Network
from tests.claims.log_helpers import message
from tests.claims.on_network import store_on, topic_of
from tests.claims.workspace_helpers import ROLE, claims, fresh, put, set_up_workspace, won

pytestmark = pytest.mark.external


@pytest.fixture
def on_hedera(
    network: Network, tmp_path: Path, world: World, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Tessera]:
    """A store with a role whose topic is on the network."""
    with store_on(network, tmp_path, world, monkeypatch) as store:
        yield store


def test_claims_are_won_on_the_network(on_hedera: Tessera, network: Network) -> None:
    """A claim's proof starts as pending and becomes verified, and the topic verifies from any mirror URL."""
    for _ in range(3):
        put(on_hedera)
    answers = [won(on_hedera) for _ in range(3)]
    rows = network.rows(topic_of(on_hedera))
    pending = [answer.proof.status for answer in answers]
    recovered = on_hedera.recover_claims()

    assert pending == ["pending"] * 3
    assert [answer.proof.consensus_timestamp for answer in answers] == [
        row["consensus_timestamp"] for row in rows
    ]
    assert recovered.verified == 3
    assert all(_log_position(claim.proof).startswith("Hedera ") for claim in [*answers, *claims(on_hedera)])
    assert [claim.proof.status for claim in claims(on_hedera)] == ["verified"] * 3
    assert on_hedera.recover_claims().verified == 0
    for mirror in (None, network.mirror_url):
        (found,) = on_hedera.verify_topics(mirror=mirror).topics
        assert (found.finding, found.rows, found.claims) == (None, 3, 3)
    assert [row.sequence_number for row in on_hedera.topic_messages(ROLE).messages] == [1, 2, 3]


def test_no_tasks_costs_nothing(on_hedera: Tessera, network: Network) -> None:
    """No message is sent if there is no task or the claim is rejected."""
    on_hedera.define_agent("ws_a", "agt_off", [ROLE], active=False)
    assert on_hedera.claim_next("drafts", "agt_ann", fresh()).status == "no_tasks"
    put(on_hedera)
    assert on_hedera.claim_next("drafts", "agt_off", fresh()).status == "rejected"

    assert network.rows(topic_of(on_hedera)) == []


@pytest.mark.parametrize(("payer", "wins"), [("0.0.77", True), ("0.0.666", False)])
def test_a_rival_on_the_network(on_hedera: Tessera, network: Network, payer: str, wins: bool) -> None:
    """An earlier message wins only if one of the role's accounts paid for it."""
    on_hedera.define_role("ws_a", ROLE, "Writer", accounts=[ACCOUNT, "0.0.77"])
    put(on_hedera, task_id="t_1")
    rival = message(bytes.fromhex(on_hedera.workspace_secret("ws_a")), claim_id="clm_ffffffff")
    network.put(topic_of(on_hedera), rival, payer)
    answer = on_hedera.claim_next("drafts", "agt_ann", fresh())

    assert answer.status == ("no_tasks" if wins else "claimed")
    assert len(network.rows(topic_of(on_hedera))) == 2


def test_lagging_mirror_delays_confirmation(on_hedera: Tessera, network: Network, world: World) -> None:
    """No claim wins while the mirror lags. It is settled later and returned for the same idempotency key."""
    task_id = put(on_hedera)
    network.shown = 0
    first = on_hedera.claim_next("drafts", "agt_ann", "once")
    network.shown = 1
    world.pass_seconds(60)
    recovered = on_hedera.recover_claims()
    again = on_hedera.claim_next("drafts", "agt_ann", "once")

    assert (first.status, first.reason) == ("rejected", "rate_limited")
    assert (recovered.claimed, recovered.verified) == (1, 1)
    assert (again.status, again.task_id) == ("claimed", task_id)
    assert len(network.rows(topic_of(on_hedera))) == 1


def test_local_process_leaves_network_claims_alone(
    on_hedera: Tessera, network: Network, world: World, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """A process configured for the local log leaves network claims alone and reports their topic as
    unread.
    """
    put(on_hedera)
    network.shown = 0
    on_hedera.claim_next("drafts", "agt_ann", "once")
    network.shown = 1
    world.pass_seconds(60)
    monkeypatch.setenv("TESSERA_LITE_LOG", "local")
    with tessera.open(str(tmp_path / "store.db"), runtime=world.runtime()) as store:
        recovered = store.recover_claims()
        assert (recovered.claimed, recovered.missed, recovered.void) == (0, 0, 0)
        with pytest.raises(Unavailable, match="TESSERA_LITE_LOG=hedera"):
            store.topic_messages(ROLE)
    monkeypatch.setenv("TESSERA_LITE_LOG", "hedera")
    assert on_hedera.recover_claims().claimed == 1


def test_missing_row_is_a_finding_only_for_verified_proofs(on_hedera: Tessera, network: Network) -> None:
    """A row that is missing from the mirror is a finding for a verified proof, but not for a pending one."""
    for _ in range(2):
        put(on_hedera)
        won(on_hedera)
    network.shown = 1
    (found,) = on_hedera.verify_topics().topics
    assert (found.finding, found.rows, found.unseen) == (None, 1, 1)
    network.shown = 2
    on_hedera.recover_claims()
    network.shown = 1
    (found,) = on_hedera.verify_topics().topics
    assert "row 2 is missing" in (found.finding or "")


def test_tampered_mirror_row_is_reported(
    on_hedera: Tessera, network: Network, caplog: pytest.LogCaptureFixture
) -> None:
    """A changed row leaves proofs pending, and is reported in the log and by `verify`."""
    for _ in range(2):
        put(on_hedera)
        won(on_hedera)
    row = network.rows(topic_of(on_hedera))[1]
    row["payer_account_id"] = "0.0.7"
    with caplog.at_level(logging.ERROR, "tessera.lite"):
        recovered = on_hedera.recover_claims()

    assert recovered.verified == 1
    assert "row 2" in caplog.text
    assert [claim.proof.status for claim in claims(on_hedera)] == ["verified", "pending"]
    assert "row 2" in (on_hedera.verify_topics().topics[0].finding or "")


def test_incomplete_settings_fail_only_claims(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Incomplete network settings fail a claim but not opening the store. Only a network can create
    topics.
    """
    with tessera.open(str(tmp_path / "store.db")) as store, pytest.raises(InvalidRequest, match="local log"):
        store.make_topic()
    monkeypatch.setenv("TESSERA_LITE_LOG", "hedera")
    with tessera.open(str(tmp_path / "store.db")) as store:
        set_up_workspace(store, topic_id="0.0.77")
        put(store)
        with pytest.raises(InvalidRequest, match="TESSERA_HEDERA_ACCOUNT"):
            won(store)
        monkeypatch.setenv("TESSERA_HEDERA_ACCOUNT", "me")
        with pytest.raises(InvalidRequest, match=r"TESSERA_HEDERA_ACCOUNT: .*three numbers|Expected"):
            store.make_topic()


@pytest.mark.parametrize(
    ("network", "names"), [("testent", "TESSERA_HEDERA_NETWORK"), ("0.0.3=a:1", "TESSERA_LITE_MIRROR")]
)
def test_invalid_network_setting_is_rejected(
    network: str, names: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An unknown network, or a node list without a mirror, is rejected with the variable's name."""
    (tmp_path / "key").write_text("11" * 32)
    for name, value in (
        ("LITE_LOG", "hedera"),
        ("HEDERA_ACCOUNT", "0.0.1002"),
        ("HEDERA_KEY_FILE", str(tmp_path / "key")),
        ("HEDERA_NETWORK", network),
    ):
        monkeypatch.setenv(f"TESSERA_{name}", value)
    with tessera.open(str(tmp_path / "store.db")) as store, pytest.raises(InvalidRequest, match=names):
        store.make_topic()


def test_gap_in_mirror_rows_yields_no_winner(on_hedera: Tessera, network: Network, world: World) -> None:
    """While the mirror lacks the first claim's row, the second has not won, and the topic is not broken."""
    on_hedera.define_role("ws_a", ROLE, "Writer", accounts=[ACCOUNT, "0.0.77"])
    put(on_hedera, task_id="t_1")
    rival = message(bytes.fromhex(on_hedera.workspace_secret("ws_a")), claim_id="clm_ffffffff")
    network.put(topic_of(on_hedera), rival, "0.0.77")
    network.hidden = {1}
    first = on_hedera.claim_next("drafts", "agt_ann", "once")
    assert (first.status, first.reason) == ("rejected", "rate_limited")
    (found,) = on_hedera.verify_topics().topics
    assert found.finding is None

    network.hidden = set()
    world.pass_seconds(60)
    assert on_hedera.recover_claims().missed == 1


def test_claims_are_listed_by_task(on_hedera: Tessera) -> None:
    """Claims can be listed by task, with their proofs."""
    tasks = [put(on_hedera) for _ in range(3)]
    for _ in tasks:
        won(on_hedera)
    (claim,) = on_hedera.claims(task_id=tasks[1]).claims
    assert (claim.task_id, claim.state) == (tasks[1], "claimed")
    assert on_hedera.claims(task_id=tasks[1], state="missed").claims == []


def test_contests_per_claim_are_configurable(
    on_hedera: Tessera, network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The number of contests per claim is configurable, because each one costs a message."""
    on_hedera.define_role("ws_a", ROLE, "Writer", accounts=[ACCOUNT, "0.0.77"])
    secret = bytes.fromhex(on_hedera.workspace_secret("ws_a"))
    take = network.take
    rivals = [
        message(secret, task_id=put(on_hedera, task_id=f"t_{number}"), claim_id=f"clm_fffffff{number}")
        for number in range(5)
    ]

    def beaten(request: Any) -> int:
        network.put(topic_of(on_hedera), rivals.pop(0), "0.0.77")
        return take(request)

    monkeypatch.setattr(network, "take", beaten)
    monkeypatch.setenv("TESSERA_LITE_CONTESTS", "2")

    assert on_hedera.claim_next("drafts", "agt_ann", fresh()).status == "no_tasks"
    assert len(rivals) == 5 - 2
