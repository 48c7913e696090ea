"""Inbox, archive, replies and threads."""

from __future__ import annotations

from pathlib import Path

import pytest

from tessera.core.errors import InvalidState, NotFound
from tessera.messages import AgentId, Mail
from tessera.messages.errors import LedgerDamaged, MessageCollision
from tessera.testing import World
from tests.messages.catalog_helpers import ALICE, BOB, CAROL, AgentFiles, snapshot

FOREIGN = "1700000000000-aaaaaa.md"


def test_inbox_listing_and_filters(mail: Mail, bob: AgentFiles, world: World) -> None:
    """Messages are sorted by filename and filters are exact. Other files and directories are ignored."""
    first = mail.send(ALICE, BOB, "one")
    world.pass_seconds(1)
    second = mail.send(CAROL, BOB, "two", subject="s")
    for name in ("note.md", ".message.tmp-1-2", "1700000000000-AAAAAA.md", "x"):
        bob.box("inbox", name).write_bytes(b"\xff")
    (bob.home / "resources" / "inbox" / "folder").mkdir()

    assert [row.filename for row in mail.ls(BOB)] == [first, second]
    assert [row.filename for row in mail.ls(BOB, since=1_800_000_000_000)] == [second]
    assert [row.filename for row in mail.ls(BOB, from_=ALICE)] == [first]
    assert mail.ls(BOB, from_="alice") == []
    assert [row.body for row in mail.ls(BOB, include_body=True)] == ["one\n", "two\n"]
    assert mail.ls(BOB, archive=True) == []


def test_sender_filter_follows_a_moved_sender(mail: Mail, world: World) -> None:
    """The current address or the id matches all of a sender's mail, and the old address only old mail."""
    first = mail.send(ALICE, BOB, "one")
    world.pass_seconds(1)
    moved = mail.move_agent(ALICE, "h.maker")
    second = mail.send("h.maker", BOB, "two")

    for name in ("h.maker", moved.agent.known_id):
        assert [row.filename for row in mail.ls(BOB, from_=name)] == [first, second]
    assert [row.filename for row in mail.ls(BOB, from_=ALICE)] == [first]


def test_archiving_is_idempotent(mail: Mail, bob: AgentFiles) -> None:
    """A message moves once, and the archived copy hides a duplicate that reappears in the inbox."""
    first = mail.send(ALICE, BOB, "one")
    content = bob.box("inbox", first).read_bytes()
    mail.archive(BOB, first)
    mail.archive(BOB, first)

    assert (mail.ls(BOB), bob.inbox()) == ([], [])
    assert bob.box("archive", first).read_bytes() == content
    bob.box("inbox", first).write_bytes(content)
    before = snapshot(bob.home)
    assert mail.ls(BOB) == []
    assert snapshot(bob.home) == before
    mail.archive(BOB, first)
    assert bob.inbox() == []


def test_archiving_never_overwrites(mail: Mail, bob: AgentFiles) -> None:
    """A different file with the same name in the archive is a collision, and both files stay."""
    first = mail.send(ALICE, BOB, "one")
    bob.box("archive", first).write_bytes(b"other")

    with pytest.raises(MessageCollision):
        mail.archive(BOB, first)

    assert bob.box("archive", first).read_bytes() == b"other"
    assert bob.inbox() == [first]


@pytest.mark.parametrize("name", ["../../agent.json", FOREIGN, "", "x/y", "1700000000000-aaaaaa.md\n"])
def test_unknown_messages_are_not_found(mail: Mail, name: str) -> None:
    """An invalid or unknown filename is not found, and is never treated as a path."""
    for operation in (mail.read, mail.archive, mail.thread):
        with pytest.raises(NotFound):
            operation(BOB, name)
    with pytest.raises(NotFound):
        mail.reply(BOB, name, "x")


def test_read_checks_inbox_then_archive(mail: Mail, bob: AgentFiles) -> None:
    """A message is read from either mailbox, and reading does not move it."""
    first = mail.send(ALICE, BOB, "one", subject="s", tags=["a"])
    read = mail.read(BOB, first)
    with pytest.raises(NotFound, match="in the archive"):
        mail.read(BOB, first, archive=True)
    mail.archive(BOB, first)

    assert (read.row.subject, read.row.tags, read.row.body) == ("s", ["a"], "one\n")
    assert read.raw == bob.box("archive", first).read_bytes()
    assert mail.read(BOB, first) == mail.read(BOB, first, archive=True) == read


def test_non_utf8_message_is_reported(mail: Mail, bob: AgentFiles) -> None:
    """The error names the file, which can still be archived."""
    bob.box("inbox", FOREIGN).write_bytes(b"\xff")
    with pytest.raises(LedgerDamaged, match=rf"{FOREIGN} is not UTF-8"):
        mail.ls(BOB)
    mail.archive(BOB, FOREIGN)

    assert mail.ls(BOB) == []


def test_reply_goes_to_the_sender_id(mail: Mail) -> None:
    """A reply follows a moved sender, adds `re:` once, drops tags and supports idempotency keys."""
    first = mail.send(ALICE, BOB, "one", subject="Plan", tags=["a"])
    mail.move_agent(ALICE, "h.moved")
    mail.add_agent(ALICE)
    second = mail.reply(BOB, first, "two", idempotency_key="k")
    assert mail.reply(BOB, first, "two", idempotency_key="k") == second
    mail.archive("h.moved", second)
    third = mail.reply("h.moved", second, "three", subject="Other")
    fourth = mail.reply("h.moved", second, "four")

    (row,) = mail.sent(BOB).messages
    assert (row.to, row.in_reply_to, row.subject) == (mail.find("h.moved").agent.id, first, "re: Plan")
    assert (row.tags, row.idempotency_key) == ([], "k")
    assert mail.ls(ALICE) == []
    assert [mail.read(BOB, name).row.subject for name in (third, fourth)] == ["Other", "re: Plan"]


@pytest.mark.parametrize(
    ("subject", "expected"),
    [("RE: x", "RE: x"), ("Re:x", "Re:x"), ("  re: x", "re: x"), ("", "re:"), ("éé", "re: éé"),
     ("a\x1b[2Jb", "re: a [2Jb"), ("x" * 2_000, "re: " + "x" * 996)],
)  # fmt: skip
def test_reply_subject_is_sanitised(mail: Mail, bob: AgentFiles, subject: str, expected: str) -> None:
    """The subject gets one `re:` prefix and is made safe for a header."""
    author = mail.find(ALICE).agent.id
    bob.box("inbox", FOREIGN).write_text(f"---\nfrom: x\nfrom-id: {author}\nsubject: {subject}\n---\nx\n")
    name = mail.reply(BOB, FOREIGN, "y")

    assert mail.read(ALICE, name).row.subject == expected


def test_reply_to_a_missing_sender_is_rejected(mail: Mail, bob: AgentFiles) -> None:
    """A reply to a retired or unknown sender fails, with no fallback to the address."""
    first = mail.send(CAROL, BOB, "one")
    mail.retire_agent(CAROL)
    with pytest.raises(InvalidState, match="is retired"):
        mail.reply(BOB, first, "x")
    bob.box("inbox", FOREIGN).write_text(f"---\nfrom: {ALICE}\nfrom-id: gone\n---\nx\n")
    with pytest.raises(NotFound, match="no agent 'gone'"):
        mail.reply(BOB, FOREIGN, "x")


def test_thread_is_found_from_any_message(mail: Mail, world: World) -> None:
    """A thread includes archived messages and is available in time order or as a tree."""

    def after(name: str) -> str:
        world.pass_seconds(1)
        return name

    root = after(mail.send(ALICE, BOB, "root", subject="s"))
    left = after(mail.reply(BOB, root, "left"))
    right = after(mail.send(BOB, CAROL, "right", in_reply_to=root))
    deep = after(mail.reply(ALICE, left, "deep"))
    after(mail.send(ALICE, BOB, "something else"))
    mail.archive(BOB, root)

    for agent, name in ((BOB, root), (ALICE, left), (CAROL, right), (BOB, deep)):
        thread = mail.thread(agent, name)
        assert [post.filename for post in thread.posts] == [root, left, right, deep]
        assert [(post.filename, post.depth) for post in thread.tree] == [
            (root, 0),
            (left, 1),
            (deep, 2),
            (right, 1),
        ]
        assert thread.unreadable == []


def test_reply_cycle_terminates(mail: Mail, bob: AgentFiles) -> None:
    """Messages that reply to each other in a cycle are each listed once."""
    other = FOREIGN.replace("aaaaaa", "bbbbbb")
    bob.box("inbox", FOREIGN).write_text(f"---\nin-reply-to: {other}\n---\nx")
    bob.box("inbox", other).write_text(f"---\nin-reply-to: {FOREIGN}\n---\nx")

    assert {post.filename for post in mail.thread(BOB, FOREIGN).posts} == {FOREIGN, other}


def test_thread_reports_unreadable_mailboxes(mail: Mail, catalog: Path) -> None:
    """Mailboxes that cannot be read are listed instead of being skipped silently."""
    first = mail.send(ALICE, BOB, "one")
    AgentFiles(catalog, CAROL).box("inbox", FOREIGN).write_bytes(b"\xff")
    box = catalog / "agents/h/alice/resources/archive"
    box.rmdir()
    box.write_bytes(b"")
    thread = mail.thread(BOB, first)

    assert [post.filename for post in thread.posts] == [first]
    assert len(thread.unreadable) == 2


def test_missing_mailboxes_are_created_on_delivery(mail: Mail, catalog: Path) -> None:
    """A missing mailbox is empty until the first delivery creates it."""
    for path in sorted((catalog / "agents/h/bob/resources").rglob("*"), reverse=True):
        path.rmdir()
    (catalog / "agents/h/bob/resources").rmdir()

    assert mail.ls(BOB) == []
    name = mail.send(ALICE, BOB, "x")
    assert [row.filename for row in mail.ls(AgentId(mail.find(BOB).agent.known_id))] == [name]
