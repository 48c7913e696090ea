"""Sending: the files written, idempotency, and the JSON output of `sent`."""

from __future__ import annotations

import json
import os
import stat
from pathlib import Path

import msgspec
import pytest

from tessera import messages
from tessera.core.errors import IdempotencyConflict, InvalidRequest, InvalidState, NotFound, Unavailable
from tessera.messages import AgentId, Mail
from tessera.messages.errors import MessageCollision
from tessera.messages.json_rows import Since
from tessera.messages.json_rows import Unavailable as NoLedger
from tessera.testing import World
from tests.messages.catalog_helpers import ALICE, BOB, CAROL, AgentFiles, canonical, load, sha, snapshot


def test_send_writes_exact_files(mail: Mail, alice: AgentFiles, bob: AgentFiles) -> None:
    """A send writes exactly these bytes and leaves nothing pending."""
    filename = mail.send(ALICE, BOB, "hello", subject="s", tags=["a", "b"], idempotency_key="k")
    a, b = (mail.find(address).agent.id for address in (ALICE, BOB))
    text = f"---\nfrom: h.alice\nfrom-id: {a}\nsubject: s\ntags: a, b\nidempotency-key: k\n---\nhello\n"
    row = {
        "version": 2,
        "filename": filename,
        "ts": 1_800_000_000_000,
        "from": a,
        "to": b,
        "subject": "s",
        "inReplyTo": None,
        "tags": ["a", "b"],
        "priority": None,
        "idempotencyKey": "k",
        "body": "hello\n",
        "renderedMessage": text,
        "fromAddress": "h.alice",
        "toAddress": "h.bob",
        "fromKind": "agent",
        "toKind": "agent",
    }
    node = {
        "version": 1,
        "ordinal": 1,
        "previous": None,
        "filename": filename,
        "rowDigest": sha(canonical(row)),
    }
    receipt = {"version": 1, "to": b, "key": "k", "filename": filename, "recordDigest": sha(canonical(row))}
    head = {"version": 1, "since": 1_800_000_000_000, "count": 1, "tip": sha(canonical(node))}

    assert snapshot(alice.path) == {
        ".lock": b"",
        "index.json": canonical(head),
        f"messages/{filename}.json": canonical(row),
        f"commits/{sha(canonical(node))}.json": canonical(node),
        f"keys/{sha(canonical([b, 'k']))}.json": canonical(receipt),
    }
    assert bob.box("inbox", filename).read_bytes() == text.encode()
    assert not bob.path.exists()


def test_modes_follow_the_umask(mail: Mail, alice: AgentFiles, bob: AgentFiles) -> None:
    """Files and directories get the permissions that the umask allows."""
    before = os.umask(0o027)
    try:
        filename = mail.send(ALICE, BOB, "hello")
    finally:
        os.umask(before)
    modes = {stat.S_IMODE(path.stat().st_mode) for path in alice.path.rglob("*") if path.is_file()}

    assert modes == {0o640}
    assert stat.S_IMODE(alice.directory("commits").stat().st_mode) == 0o750
    assert stat.S_IMODE(bob.box("inbox", filename).stat().st_mode) == 0o640


def test_reading_creates_no_files(mail: Mail, catalog: Path) -> None:
    """Coverage is unavailable for an agent that never sent, and reads do not change the disk."""
    before = snapshot(catalog)

    assert mail.sent(ALICE) == messages.json_rows.SentMessages(NoLedger(), [])
    assert mail.ls(ALICE) == []
    assert [report.ok for report in mail.verify()] == [True] * 3
    assert snapshot(catalog) == before
    assert not AgentFiles(catalog, ALICE).path.exists()


def test_the_same_key_gives_the_first_filename(mail: Mail, bob: AgentFiles, world: World) -> None:
    """A repeated keyed send delivers nothing, even after the recipient has deleted its copy."""
    first = mail.send(ALICE, BOB, "hello", subject="s", tags=["x", "y"], idempotency_key="k")
    bob.box("inbox", first).unlink()
    world.pass_seconds(3_600)

    assert mail.send(ALICE, BOB, "hello\n", subject=" s ", tags=["x ", "y"], idempotency_key="k") == first
    assert bob.inbox() == []
    assert len(mail.sent(ALICE).messages) == 1


@pytest.mark.parametrize(
    "other",
    [
        {"body": "hello\n\n"}, {"body": "Hello"}, {"subject": "t"}, {"subject": None}, {"tags": ["y", "x"]},
        {"tags": ["x"]}, {"in_reply_to": "1800000000000-aaaaaa.md"},
    ],
)  # fmt: skip
def test_same_key_with_other_content_conflicts(
    mail: Mail, alice: AgentFiles, other: dict[str, object]
) -> None:
    """A different body, subject, parent message or tag order is an idempotency conflict."""
    fields = {"body": "hello", "subject": "s", "tags": ["x", "y"]}
    mail.send(ALICE, BOB, **fields, idempotency_key="k")
    before = snapshot(alice.path)

    with pytest.raises(IdempotencyConflict, match="already used for a different message"):
        mail.send(ALICE, BOB, **{**fields, **other}, idempotency_key="k")

    assert snapshot(alice.path) == before


def test_a_key_belongs_to_one_sender_and_one_recipient(mail: Mail) -> None:
    """The same key is independent for each pair of sender and recipient."""
    names = {
        mail.send(sender, to, f"{sender} {to}", idempotency_key="k")
        for sender, to in ((ALICE, BOB), (ALICE, CAROL), (BOB, ALICE), (BOB, CAROL))
    }

    assert len(names) == 4
    assert len(mail.sent(ALICE).messages) == len(mail.sent(BOB).messages) == 2


def test_a_key_outlives_a_change_of_address(mail: Mail) -> None:
    """A retry is still deduplicated after both agents have moved."""
    first = mail.send(ALICE, BOB, "hello", idempotency_key="k")
    mail.move_agent(ALICE, "h.alice.new")
    mail.move_agent(BOB, "h.bob.new")

    assert mail.send("h.alice.new", "h.bob.new", "hello", idempotency_key="k") == first


def test_a_freed_address_is_another_agent(mail: Mail) -> None:
    """An agent that takes over an address receives its own message, even under a used key."""
    first = mail.send(ALICE, BOB, "hello", idempotency_key="k")
    mail.move_agent(BOB, "h.old-bob")
    mail.add_agent(BOB)
    second = mail.send(ALICE, BOB, "hello", idempotency_key="k")

    assert second != first
    assert [row.filename for row in mail.ls("h.old-bob")] == [first]
    assert [row.filename for row in mail.ls(BOB)] == [second]


def test_identical_sends_without_a_key_are_distinct(mail: Mail, bob: AgentFiles) -> None:
    """Two identical sends without a key deliver two messages."""
    assert mail.send(ALICE, BOB, "hello") != mail.send(ALICE, BOB, "hello")
    assert len(bob.inbox()) == 2


def test_clock_going_backwards_is_tolerated(mail: Mail, world: World, alice: AgentFiles) -> None:
    """Filenames stay unique and never predate the ledger."""
    mail.send(ALICE, BOB, "one")
    world.pass_seconds(-86_400)
    second, third = (mail.send(ALICE, BOB, "two") for _ in range(2))

    assert second != third
    assert all(row["ts"] >= alice.head()["since"] for row in alice.rows())
    assert isinstance(mail.sent(ALICE).coverage, Since)


def test_out_of_range_clock_is_rejected(mail: Mail, world: World, alice: AgentFiles) -> None:
    """A time that does not fit in a filename fails the send before anything is pending."""
    world.now_us = 5_000_000

    with pytest.raises(InvalidRequest, match="check the clock"):
        mail.send(ALICE, BOB, "one")

    assert alice.names("pending") == []


def test_a_copy_with_other_bytes_is_a_collision(
    mail: Mail, alice: AgentFiles, bob: AgentFiles, world: World
) -> None:
    """Recovery fails if the inbox or archive has a different file of that name, and keeps the file."""
    from tests.messages.crash_points import crashing_runtime
    from tests.messages.fake_os import SimulatedCrash

    crashing = crashing_runtime(world, "message.active")
    with messages.open(mail.catalog.path, runtime=crashing) as sender, pytest.raises(SimulatedCrash):
        sender.send(ALICE, BOB, "hello")
    filename = load(alice.active)["filename"]
    for box, expected_error in (
        ("inbox", "already has a different message"),
        ("archive", "archive has a different message"),
    ):
        bob.box(box, filename).write_bytes(b"other")
        with pytest.raises(MessageCollision, match=expected_error):
            mail.send(ALICE, BOB, "hello")
        assert bob.box(box, filename).read_bytes() == b"other"
        bob.box(box, filename).unlink()

    assert mail.send(ALICE, BOB, "hello") == filename


def test_a_new_filename_is_never_a_known_one(mail: Mail, bob: AgentFiles) -> None:
    """Filenames in the recipient's mailboxes are skipped, and the send fails if no free one is found."""
    taken = [f"1800000000000-{suffix}.md" for suffix in ("aaaaaa", "bbbbbb")]
    draws = iter([*taken, "1800000000000-cccccc.md"])
    drawn = messages.sending.naming.fresh_filename
    try:
        messages.sending.naming.fresh_filename = lambda now_ms, secret: next(draws, taken[0])
        bob.box("inbox", taken[0]).write_bytes(b"x")
        bob.box("archive", taken[1]).write_bytes(b"y")
        assert mail.send(ALICE, BOB, "hello") == "1800000000000-cccccc.md"
        with pytest.raises(Unavailable, match="no unused filename"):
            mail.send(ALICE, BOB, "hello")
    finally:
        messages.sending.naming.fresh_filename = drawn


def test_unknown_and_retired_agents_are_rejected(mail: Mail, alice: AgentFiles) -> None:
    """A send involving an unknown or retired agent fails before anything is written."""
    mail.retire_agent(CAROL)
    with pytest.raises(NotFound, match=r"no agent 'h.nobody' found in catalog"):
        mail.send(ALICE, "h.nobody", "x")
    with pytest.raises(InvalidState, match="is retired"):
        mail.send(ALICE, CAROL, "x")
    with pytest.raises(InvalidState, match="is retired"):
        mail.send(AgentId(mail.find(CAROL).agent.known_id), BOB, "x")
    with pytest.raises(NotFound):
        mail.send(ALICE, AgentId(BOB), "x")

    assert not alice.path.exists()


def test_sent_json_format_and_filters(mail: Mail, world: World) -> None:
    """Rows are sorted by time and have no `from`. Bodies are optional, and `to` and `since` filter."""
    first = mail.send(ALICE, BOB, "one", subject="s")
    world.pass_seconds(1)
    second = mail.send(ALICE, CAROL, "two", idempotency_key="k")
    bob_id, carol_id = (mail.find(agent).agent.known_id for agent in (BOB, CAROL))
    result = json.loads(msgspec.json.encode(mail.sent(ALICE)))

    assert list(result) == ["coverage", "messages"]
    assert result["coverage"] == {"_tag": "since", "since": 1_800_000_000_000}
    assert result["messages"] == [
        {
            "filename": first,
            "ts": 1_800_000_000_000,
            "to": bob_id,
            "subject": "s",
            "inReplyTo": None,
            "tags": [],
            "priority": None,
            "toAddress": "h.bob",
            "toKind": "agent",
        },
        {
            "filename": second,
            "ts": 1_800_000_001_000,
            "to": carol_id,
            "subject": None,
            "inReplyTo": None,
            "tags": [],
            "priority": None,
            "idempotencyKey": "k",
            "toAddress": "h.carol",
            "toKind": "agent",
        },
    ]
    assert [row.body for row in mail.sent(ALICE, include_body=True).messages] == ["one\n", "two\n"]
    assert [row.filename for row in mail.sent(ALICE, to=bob_id).messages] == [first]
    assert mail.sent(ALICE, to=BOB).messages == []
    assert [row.filename for row in mail.sent(ALICE, since=1_800_000_000_000).messages] == [second]
    assert len(mail.sent(ALICE, since=1_799_999_999_999).messages) == 2
    assert mail.sent(ALICE, since=2**64 - 1).messages == []


def test_empty_is_not_absent(mail: Mail, bob: AgentFiles) -> None:
    """Empty and absent header values stay distinct, in both the ledger and the inbox."""
    mail.send(ALICE, BOB, "x", subject="")
    mail.send(ALICE, BOB, "y")
    bob.box("inbox", "1700000000000-aaaaaa.md").write_text("---\nidempotency-key:\nstream:\n---\nz\n")
    foreign, *ours = json.loads(msgspec.json.encode(mail.ls(BOB)))

    assert {row.subject for row in mail.sent(ALICE).messages} == {"", None}
    assert {row["subject"] for row in ours} == {"", None}
    assert (foreign["idempotencyKey"], foreign["stream"], "eventId" in foreign) == ("", "", False)


def test_unrelated_boxes_do_not_matter(mail: Mail, alice: AgentFiles, bob: AgentFiles, catalog: Path) -> None:
    """Listing sent messages does not depend on any recipient's mailbox."""
    mail.send(ALICE, BOB, "one")
    for path in (bob.home / "resources" / "inbox").iterdir():
        path.unlink()
    (bob.home / "resources" / "inbox").rmdir()
    (bob.home / "resources" / "inbox").write_bytes(b"")

    assert len(mail.sent(ALICE).messages) == 1
    assert len(mail.ls(ALICE)) == 0
