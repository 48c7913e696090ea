"""Listings read only the messages that they need, and a ledger is verified in bounded memory."""

from __future__ import annotations

import tracemalloc

import pytest

from tessera.core.errors import InvalidRequest
from tessera.messages import threads
from tessera.messages.directories import Directory
from tessera.messages.errors import LedgerDamaged
from tests.messages.catalog_helpers import ALICE, BOB, CAROL, AgentFiles, canonical, sha


def deliver(files, box, numbers, sender=ALICE):
    """Write messages into a mailbox, and return their filenames."""
    names = [f"{1_500_000_000_000 + number}-aaaaaa.md" for number in numbers]
    for name in names:
        files.box(box, name).write_text(f"---\nfrom: {sender}\n---\ntext\n")
    return names


def extend_ledger(files, count):
    """Append older copies of the only sent message, each with an idempotency key."""
    (model,) = files.rows()
    tip = files.head()["tip"]
    for number in range(count):
        ts = 1_500_000_000_000 + number
        row = model | {"filename": f"{ts}-aaaaaa.md", "ts": ts, "idempotencyKey": str(number)}
        files.put(f"messages/{row['filename']}.json", row)
        digest = sha(canonical(row))
        receipt = {"version": 1, "to": row["to"], "key": str(number), "filename": row["filename"]}
        files.put(f"keys/{sha(canonical([row['to'], str(number)]))}.json", receipt | {"recordDigest": digest})
        node = {"version": 1, "ordinal": number + 2, "previous": tip, "filename": row["filename"]}
        tip = files.put_node(node | {"rowDigest": digest})
    files.put_head(count=count + 1, tip=tip)


@pytest.fixture
def reads(monkeypatch):
    """The filenames of the messages that have been read."""
    names = []
    read = Directory.read

    def recording(directory, name):
        names.extend([name] if name.endswith(".md") else [])
        return read(directory, name)

    monkeypatch.setattr(Directory, "read", recording)
    return names


def test_a_limit_reads_only_the_newest(mail, bob, reads):
    from_carol = deliver(bob, "inbox", range(3), CAROL)
    names = deliver(bob, "inbox", range(3, 100))
    assert [row.filename for row in mail.ls(BOB, limit=2)] == names[-2:] == sorted(reads)
    assert [row.filename for row in mail.ls(BOB, limit=2, from_=CAROL)] == from_carol[1:]
    assert len(mail.ls(BOB)) == 100
    with pytest.raises(InvalidRequest, match="at least 1"):
        mail.ls(BOB, limit=0)


def test_filenames_and_since_read_no_older_message(mail, bob, reads):
    names = deliver(bob, "inbox", range(10))
    assert mail.filenames(BOB) == names
    assert [row.filename for row in mail.ls(BOB, since=1_500_000_000_008)] == names[-1:] == reads


@pytest.mark.parametrize("archived", [1, 200])
def test_an_inbox_omits_archived_copies_without_listing_a_large_archive(mail, bob, monkeypatch, archived):
    deliver(bob, "archive", range(archived))
    _, *unread = deliver(bob, "inbox", [0, 500, 501])
    scanned = []
    scan = Directory.scan
    monkeypatch.setattr(Directory, "scan", lambda self: (scanned.append(name) or name for name in scan(self)))
    assert mail.filenames(BOB) == unread
    assert len(scanned) < 20


def test_the_log_reads_only_the_newest_of_each_mailbox(mail, catalog, alice, bob, reads):
    to_alice = deliver(alice, "archive", range(0, 100, 2), BOB)
    to_bob = deliver(bob, "inbox", range(1, 100, 2))
    to_carol = deliver(AgentFiles(catalog, CAROL), "inbox", [200], BOB)
    log = threads.newest(mail.catalog, (), 3)
    assert [message[0] for message in log.messages] == [to_alice[-1], to_bob[-1], *to_carol]
    assert (log.total, log.is_exact) == (101, True)
    assert len(reads) <= 7
    log = threads.newest(mail.catalog, {ALICE}, 3)
    assert [message[0] for message in log.messages] == [to_bob[-2], to_alice[-1], to_bob[-1]]
    assert not log.is_exact
    log = threads.newest(mail.catalog, {ALICE}, 500)
    assert (len(log.messages), log.total, log.is_exact) == (100, 100, True)


@pytest.mark.costly
def test_sent_verifies_the_whole_ledger_in_bounded_memory(mail, alice):
    newest = mail.send(ALICE, BOB, "x" * 500)
    extend_ledger(alice, 2_000)
    tracemalloc.start()
    try:
        listed = mail.sent(ALICE, limit=2).messages
        count = mail.count_sent(ALICE)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert [row.filename for row in listed] == ["1500000001999-aaaaaa.md", newest]
    assert count == 2_001
    assert peak < 100_000
    (alice.directory("messages") / "1500000000007-aaaaaa.md.json").unlink()
    with pytest.raises(LedgerDamaged, match="1500000000007"):
        mail.sent(ALICE, limit=2)


def test_a_repeated_entry_does_not_hide_a_stray_file(mail, alice):
    mail.send(ALICE, BOB, "text")
    ((tip, node),) = alice.chain()
    alice.put_head(count=2, tip=alice.put_node(node | {"ordinal": 2, "previous": tip}))
    alice.put("messages/1500000000000-aaaaaa.md.json", alice.rows()[0])
    with pytest.raises(LedgerDamaged, match="lists a message twice"):
        mail.count_sent(ALICE)
