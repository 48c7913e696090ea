"""Abandoning stuck messages and verifying ledgers."""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from tessera import messages
from tessera.core.errors import InvalidState, NotFound
from tessera.messages import Mail, directories
from tessera.messages.errors import PendingStuck
from tessera.messages.json_rows import Partial, Since
from tessera.testing import World
from tests.messages.catalog_helpers import ALICE, BOB, CAROL, AgentFiles, canonical, load, sha, snapshot
from tests.messages.crash_points import crashing_runtime
from tests.messages.damage_cases import relink, row
from tests.messages.fake_os import RecordingOs, SimulatedCrash


def interrupt_send(mail: Mail, world: World, point: str) -> None:
    """Crash a send from Alice to Bob at a crash point."""
    crashing = crashing_runtime(world, point)
    with messages.open(mail.catalog.path, runtime=crashing) as sender, pytest.raises(SimulatedCrash):
        sender.send(ALICE, BOB, "hello", subject="s")


@pytest.mark.parametrize("point", ["message.pending", "message.active", "message.recipient"])
def test_message_to_a_deleted_agent_blocks_until_abandoned(
    mail: Mail, alice: AgentFiles, bob: AgentFiles, world: World, point: str
) -> None:
    """Later sends fail until the stuck message is abandoned, which moves it to `abandoned/`."""
    interrupt_send(mail, world, point)
    shutil.rmtree(bob.home)
    for _ in range(2):
        with pytest.raises(PendingStuck, match=r"but found 0.*tessera mail abandon"):
            mail.send(ALICE, CAROL, "later")
    assert isinstance(mail.sent(ALICE).coverage, Partial)
    (name,) = alice.names("pending")
    content = (alice.directory("pending") / name).read_bytes()
    stuck = mail.stuck(ALICE)
    assert alice.names("pending") == [name]

    lost = mail.abandon(ALICE)

    assert lost == stuck
    assert (lost.subject, lost.body, lost.delivered) == ("s", "hello\n", None)
    assert (alice.names("pending"), alice.active.exists()) == ([], False)
    assert (alice.directory("abandoned") / name).read_bytes() == content
    later = mail.send(ALICE, CAROL, "later")
    assert [row.filename for row in mail.sent(ALICE).messages] == [later]
    assert isinstance(mail.sent(ALICE).coverage, Since)


def test_abandon_reports_whether_it_was_delivered(mail: Mail, world: World) -> None:
    """The result says whether the recipient has a copy, and that copy is kept."""
    interrupt_send(mail, world, "message.active")
    assert mail.abandon(ALICE).delivered is False
    interrupt_send(mail, world, "message.recipient")
    lost = mail.abandon(ALICE)

    assert lost.delivered is True
    assert [row.filename for row in mail.ls(BOB)] == [lost.filename]


def test_abandon_requires_a_stuck_message(mail: Mail, world: World, alice: AgentFiles) -> None:
    """`abandon` fails without a ledger, without a pending message, or once the row exists."""
    with pytest.raises(NotFound, match="has never sent anything"):
        mail.abandon(ALICE)
    assert not alice.path.exists()
    mail.send(ALICE, BOB, "one")
    with pytest.raises(NotFound, match="no partly sent message"):
        mail.abandon(ALICE)
    interrupt_send(mail, world, "message.row")
    with pytest.raises(InvalidState, match="it was already delivered"):
        mail.abandon(ALICE)
    mail.send(ALICE, BOB, "two")
    assert len(mail.sent(ALICE).messages) == 3


def test_crash_while_abandoning(
    mail: Mail, alice: AgentFiles, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a crash at any point, the message is either still pending or abandoned."""
    for nth in range(1, 20):
        interrupt_send(mail, world, "message.active")
        recorder = RecordingOs(nth)
        with monkeypatch.context() as patch, suppress(SimulatedCrash):
            patch.setattr(directories, "os", recorder)
            with messages.open(mail.catalog.path) as crashing:
                crashing.abandon(ALICE)
        if isinstance(mail.sent(ALICE).coverage, Partial):
            assert mail.abandon(ALICE).subject == "s"
        assert isinstance(mail.sent(ALICE).coverage, Since)
        assert len(alice.names("abandoned")) == nth
        if recorder.left > 0:
            break
    assert nth > 5


def falsify_row(sent: AgentFiles, **changes: object) -> None:
    """Change fields of the newest row and recompute the digests that refer to it."""
    path = row(sent, -1)
    record = {**load(path), **changes}
    path.write_bytes(canonical(record))
    relink(sent, 0, rowDigest=sha(canonical(record)))


@pytest.mark.parametrize(
    ("changes", "field"),
    [
        ({"ts": 1}, "ts"), ({"from": "somebody"}, "from"), ({"subject": "t"}, "subject"),
        ({"body": "b"}, "body"), ({"tags": ["a"]}, "tags"), ({"inReplyTo": "x"}, "inReplyTo"),
        ({"renderedMessage": "x"}, "subject, body"),
    ],
)  # fmt: skip
def test_inconsistent_row_fails_verification(
    mail: Mail, alice: AgentFiles, changes: dict[str, object], field: str
) -> None:
    """A self-contradictory row is readable, as the format requires, but fails verification."""
    mail.send(ALICE, BOB, "one", subject="s")
    falsify_row(alice, **changes)
    (report,) = mail.verify(ALICE)

    assert len(mail.sent(ALICE).messages) == 1
    assert not report.ok
    assert f"{alice.rows()[0]['filename']}.json is damaged" in str(report.error)
    assert str(report.error).endswith(f"filename or sender: {field}")


def test_verification_changes_nothing(mail: Mail, catalog: Path, world: World) -> None:
    """Each agent is verified separately. An in-flight message is valid, and damage hides no other report."""
    mail.send(CAROL, BOB, "one")
    interrupt_send(mail, world, "message.row")
    AgentFiles(catalog, CAROL).index.unlink()
    before = snapshot(catalog)
    reports = {report.address: report for report in mail.verify()}

    assert [reports[agent].ok for agent in (ALICE, BOB, CAROL)] == [True, True, False]
    assert isinstance(reports[ALICE].coverage, Partial)
    assert snapshot(catalog) == before


def test_the_trust_root_is_the_head(mail: Mail, alice: AgentFiles) -> None:
    """A consistent rewrite of the head and its chain is not detected, by design."""
    mail.send(ALICE, BOB, "one")
    mail.send(ALICE, BOB, "two")
    (newest, _), (older, _) = alice.chain()
    last = load(alice.directory("commits") / f"{newest}.json")["filename"]
    (alice.directory("commits") / f"{newest}.json").unlink()
    (alice.directory("messages") / f"{last}.json").unlink()
    alice.put_head(count=1, tip=older)

    assert len(mail.sent(ALICE).messages) == 1
    assert [report.ok for report in mail.verify(ALICE)] == [True]
