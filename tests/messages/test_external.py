"""The external mailbox, which sends and receives messages without a ledger."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tessera import messages
from tessera.core.errors import InvalidRequest, NotFound
from tessera.messages import AgentId, Mail
from tessera.messages.errors import LedgerDamaged
from tessera.messages.json_rows import Unavailable
from tessera.testing import World
from tests.messages.catalog_helpers import ALICE, BOB, AgentFiles, snapshot

ERRORS = (InvalidRequest, LedgerDamaged, NotFound)


@pytest.fixture
def external(mail: Mail, catalog: Path, world: World) -> Iterator[Mail]:
    """Open the catalog with the external mailbox `judge`."""
    (catalog / "judge" / "inbox").mkdir(parents=True)
    with messages.open(catalog, runtime=world.runtime(), external="judge") as opened:
        yield opened


def test_both_directions_leave_no_history(external: Mail, catalog: Path) -> None:
    """A message and its reply are delivered, and no ledger is created."""
    question = external.send("judge", ALICE, "what did you do?", subject="q")
    result = external.reply(ALICE, question, "nothing")

    (received,) = external.ls(ALICE)
    assert (received.from_, received.from_id) == ("judge", messages.mail.UNSET)
    (reply,) = external.ls("judge")
    assert (reply.filename, reply.subject, reply.from_id) == (result, "re: q", external.find(ALICE).agent.id)
    assert external.read("judge", result).row.body == "nothing\n"
    assert external.sent(ALICE).coverage == Unavailable()
    assert not AgentFiles(catalog, ALICE).path.exists()
    assert external.send("judge", ALICE, "again", in_reply_to=result)


def test_idempotency_key_needs_a_ledger(external: Mail, catalog: Path) -> None:
    """A key or a forged header is rejected in both directions before anything is written."""
    before = snapshot(catalog)
    for sender, to in (("judge", ALICE), (ALICE, "judge")):
        with pytest.raises(InvalidRequest, match="idempotency_key: not supported"):
            external.send(sender, to, "x", idempotency_key="k")
        with pytest.raises(InvalidRequest):
            external.send(sender, to, "x", subject="a\nfrom-id: b")
    assert snapshot(catalog) == before


def test_a_declared_agent_comes_first(external: Mail, catalog: Path) -> None:
    """An agent takes precedence over a mailbox of the same name, and an id never matches the mailbox."""
    external.add_agent("g.judge")
    external.send(ALICE, "judge", "x")

    assert len(external.ls("g.judge")) == 1
    assert list((catalog / "judge" / "inbox").iterdir()) == []
    with pytest.raises(NotFound):
        external.send(ALICE, AgentId("judge"), "x")


@pytest.mark.parametrize("name", ["agents", "../elsewhere", "a/b", ".st2", "", "nowhere", "file"])
def test_invalid_mailbox_is_rejected(mail: Mail, catalog: Path, name: str) -> None:
    """The mailbox must be an existing directory of its own with an inbox. It is never created."""
    (catalog / "file").write_bytes(b"")
    before = snapshot(catalog)
    with messages.open(catalog, external=name) as opened, pytest.raises(ERRORS):
        opened.ls(name)
    assert snapshot(catalog) == before


def test_mailbox_must_be_enabled(mail: Mail, catalog: Path) -> None:
    """A directory is not a mailbox unless the catalog is opened with `external`."""
    (catalog / "judge" / "inbox").mkdir(parents=True)

    with pytest.raises(NotFound):
        mail.send(BOB, "judge", "x")
