"""Verifying topics, and detecting changes to the log or the store."""

from __future__ import annotations

from contextlib import closing

import pytest

from tessera.claims.models import TopicVerified
from tessera.core.errors import InvalidRequest, NotFound, ScopeDenied, Unavailable
from tessera.library import Tessera
from tessera.testing import World
from tests.claims.workspace_helpers import (
    Steps,
    agents_key,
    claims,
    file_of,
    next_of,
    put,
    set_up_workspace,
    won,
)


@pytest.fixture
def populated(store: Tessera, world: World) -> Tessera:
    """A store of two workspaces: five claims won, one missed, one lapsed and won again, one void."""
    set_up_workspace(store)
    set_up_workspace(store, "ws_b", "letters")
    for _ in range(4):
        put(store)
    put(store, "ws_b", "letters")
    for _ in range(3):
        won(store)
    slow = Steps(store, next_of("agt_bob")).until("append_message")
    won(store)  # the task that agt_bob has reserved too
    assert slow.finish().status == "no_tasks"
    won(store, "letters")
    world.pass_seconds(4_000)  # all leases expire
    store.reap()
    won(store)
    return store


def verdict(store: Tessera, workspace_id: str = "ws_a") -> TopicVerified:
    """Return the verification result for a workspace's topic."""
    verified = store.verify_topics()
    assert verified.ok is all(topic.finding is None for topic in verified.topics)
    (found,) = [topic for topic in verified.topics if topic.workspace_id == workspace_id]
    return found


def corrupt(store: Tessera, *statements: str) -> None:
    """Modify the database directly, in the first workspace's topic."""
    topic = next(role.topic_id for role in store.workspace("ws_a").roles)
    with closing(file_of(store)) as file:
        file.execute("begin")
        for statement in statements:
            number = file.execute("select topic from topics where topic_id = ?", (topic,)).get
            file.execute(statement.replace("$topic", str(number)))
            assert file.changes() > 0, statement
        file.execute("commit")


def test_untouched_store_verifies(populated: Tessera) -> None:
    """Untouched topics are valid, whether all are verified or only one."""
    found = verdict(populated)
    states = [claim.state for claim in claims(populated) if claim.workspace_id == "ws_a"]

    assert found.finding is None
    assert (found.rows, found.contests, found.claims, found.unseen) == (6, 5, 6, 0)
    assert sorted(states) == ["claimed"] * 5 + ["missed"]
    assert verdict(populated, "ws_b").rows == 1
    assert [topic.topic_id for topic in populated.verify_topics(found.topic_id).topics] == [found.topic_id]
    with pytest.raises(NotFound):
        populated.verify_topics("0.0.1")


def test_progress_is_reported(populated: Tessera, monkeypatch: pytest.MonkeyPatch) -> None:
    """Progress is reported after each page, out of the rows that the claims refer to."""
    monkeypatch.setattr("tessera.claims.audit.PAGE_MAX", 3)
    heard: list[tuple[str, int, int]] = []
    topics = populated.verify_topics(tell=lambda *news: heard.append(news)).topics

    for topic in topics:
        progress = [(done, of) for what, done, of in heard if topic.topic_id in what]
        assert progress == [(done, topic.rows) for done in (*range(3, topic.rows, 3), topic.rows)]
    assert max(topic.rows for topic in topics) > 3


FLIPPED = "message = cast(replace(message, '_v1', '_v0') as blob)"
ROW = "update topic_messages set {} where topic = $topic and sequence_number = {}"


@pytest.mark.costly
@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ((ROW.format(FLIPPED, 2),), "row 2 has a running hash that does not match"),
        ((ROW.format("running_hash = zeroblob(48)", 3),), "row 3 has a running hash that does not match"),
        ((ROW.format("payer = '0.0.7'", 4),), "row 4 has a running hash that does not match"),
        ((ROW.format("consensus_ns = consensus_ns + 1", 5),), "row 5 has a running hash that does not match"),
        ((ROW.format("consensus_ns = 1", 5),), "row 5 is not later"),
        (("delete from topic_messages where topic = $topic and sequence_number = 3",), "row 3 is missing"),
        (("delete from topic_messages where topic = $topic and sequence_number = 6",), "row 6 is missing"),
        (
            tuple(
                ROW.format(f"sequence_number = {to}", was) for was, to in ((2, 99), (3, 2), (99, 3))
            ),
            "row 2 ",
        ),
    ],
    ids=["bit", "hash", "payer", "time", "order", "missing", "last", "swapped"],
)  # fmt: skip
def test_changed_log_row_is_reported(populated: Tessera, changes: tuple[str, ...], expected: str) -> None:
    """A flipped bit, a row that is gone and two that are swapped: the first wrong row is named."""
    corrupt(populated, *changes)

    assert expected in (verdict(populated).finding or "")
    assert verdict(populated, "ws_b").finding is None


FOURTH = "where sequence_number = 4 and workspace_id = 'ws_a'"
CLAIM = "update claims set {} where sequence_number = {} and workspace_id = 'ws_a'"


@pytest.mark.costly
@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (CLAIM.format("agent_id = 'agt_bob'", 1), "its agent differs from row 1"),
        (CLAIM.format("fencing_token = 9", 2), "its fencing_token differs from row 2"),
        (CLAIM.format("lease_seconds = 9", 2), "its lease_seconds differs from row 2"),
        (CLAIM.format("reserved_at = reserved_at + 1", 2), "its created_at differs from row 2"),
        (CLAIM.format("idempotency_sha256 = 'x'", 2), "its idempotency_sha256 differs from row 2"),
        (CLAIM.format("serial = serial + 1", 3), "its task differs from row 3"),
        (CLAIM.format("state = 2", 3), "missed, but won in row 3"),
        ("update claims set state = 1 where state = 2", "another claim won its contest before row"),
        (CLAIM.format("running_hash = 'x'", 4), "running hash differs from row 4"),
        (CLAIM.format("consensus_timestamp = '1.000000000'", 4), "consensus time differs from row 4"),
        (f"delete from claims {FOURTH}", "is not in the store"),
        (CLAIM.format("sequence_number = 1", 2), "both refer to row 1"),
        (CLAIM.format("sequence_number = 7", 6), "row 7 is missing"),
        ("update workspaces set secret = printf('%064d', 0)", "its workspace differs from row 1"),
    ],
)  # fmt: skip
def test_changed_claim_is_reported(populated: Tessera, change: str, expected: str) -> None:
    """A change to a stored claim's state, ids or proof is reported with the claim's id."""
    corrupt(populated, change)
    finding = verdict(populated).finding or ""

    assert expected in finding
    assert finding.startswith("claim")


LAST = "topic_messages where topic = $topic and sequence_number = 6"
GONE = "claims where topic_id = (select topic_id from topics where topic = $topic)"


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ((f"delete from {GONE} and sequence_number = 6", f"delete from {LAST}"), "row 6 is missing"),
        ((f"delete from {GONE}", "delete from topic_messages where topic = $topic"), "row 1 is missing"),
        (
            ("update topics set sequence_number = 5 where topic = $topic",),
            "row 6 is beyond the topic's recorded end",
        ),
        (
            ("update topics set running_hash = zeroblob(48) where topic = $topic",),
            "row 6 has a running hash that differs",
        ),
    ],
    ids=["last", "all", "head", "hash"],
)
def test_truncated_topic_is_detected(populated: Tessera, changes: tuple[str, ...], expected: str) -> None:
    """Rows deleted from a topic's end are detected by its head, also by the store's own `verify`."""
    assert populated.verify().ok
    corrupt(populated, *changes)

    assert expected in (verdict(populated).finding or "")
    (found,) = [finding for finding in populated.verify().findings if finding.check == "topics"]
    assert verdict(populated).topic_id in found.thing


def test_network_topic_is_unread_with_the_local_log(
    populated: Tessera, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With the local log, a network topic is unread rather than broken. Local topics are always readable."""
    monkeypatch.setenv("TESSERA_LITE_LOG", "hedera")
    populated.define_role("ws_a", "role_far", "Far", topic_id="0.0.77")
    populated.define_agent("ws_a", "agt_far", ["role_far"])
    assert populated.verify_topics(populated.workspace("ws_b").roles[0].topic_id).ok
    put(populated)
    with pytest.raises(Unavailable, match="TESSERA_LITE_LOG"):
        won(populated)
    monkeypatch.delenv("TESSERA_LITE_LOG")
    put(populated, required_role_id="role_far")
    with pytest.raises(Unavailable, match="TESSERA_LITE_LOG"):
        won(populated, agent="agt_far")
    verified = populated.verify_topics()
    (far,) = [topic for topic in verified.topics if topic.topic_id == "0.0.77"]

    assert not verified.ok
    assert far.finding is None
    assert "TESSERA_LITE_LOG=hedera" in (far.unread or "")
    assert [topic.finding or topic.unread for topic in verified.topics if topic is not far] == [None, None]


def test_unsettled_claim_is_not_a_finding(populated: Tessera) -> None:
    """An unsettled claim whose message is in the log is not a finding."""
    put(populated)
    Steps(populated, next_of("agt_bob")).until("settle_claim").die()
    found = verdict(populated)

    assert (found.finding, found.rows, found.claims) == (None, 7, 6)


def test_only_the_owner_may_verify(populated: Tessera) -> None:
    """Verifying is for the store's owner: it reads every workspace's secret."""
    for key in (populated.as_key(populated.issue_key(scopes=["admin"]).key), agents_key(populated)):
        with pytest.raises(ScopeDenied):
            key.verify_topics()
    with pytest.raises(InvalidRequest, match="http"):
        populated.verify_topics(mirror="no url")


def test_multiple_pages_are_read(store: Tessera, monkeypatch: pytest.MonkeyPatch) -> None:
    """A topic of many pages is followed to its end."""
    monkeypatch.setattr("tessera.claims.audit.PAGE_MAX", 3)
    set_up_workspace(store)
    for _ in range(7):
        put(store)
        won(store)
    found = verdict(store)

    assert (found.finding, found.rows, found.claims, found.contests) == (None, 7, 7, 7)
