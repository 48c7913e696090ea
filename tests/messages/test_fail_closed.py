"""A ledger with missing, extra, substituted, corrupt or unreadable files is rejected.

The damage cases are defined in `damage_cases.py`.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from tessera.messages import Mail
from tessera.messages.errors import LedgerDamaged
from tessera.messages.json_rows import Partial, Since
from tessera.testing import World
from tests.messages.catalog_helpers import ALICE, BOB, AgentFiles, load, run, snapshot
from tests.messages.damage_cases import (
    HEADS,
    INTENTS,
    KEYS,
    NODES,
    OTHER,
    ROWS,
    Damage,
    edit_document,
    in_flight,
    replace_file,
    row,
)

pytestmark = pytest.mark.costly


@pytest.fixture
def ledger(mail: Mail, alice: AgentFiles, world: World) -> AgentFiles:
    """Give Alice a ledger with three rows, the second with an idempotency key."""
    for number, key in enumerate((None, "k", None)):
        mail.send(ALICE, BOB, f"message {number}", idempotency_key=key)
        world.pass_seconds(1)
    assert isinstance(mail.sent(ALICE).coverage, Since)
    return alice


ALL = [
    pytest.param(damage, expected_error, id=f"{what}-{name.replace(' ', '_')}")
    for what, cases in {"head": HEADS, "row": ROWS, "node": NODES, "key": KEYS, "intent": INTENTS}.items()
    for name, (damage, expected_error) in cases.items()
]


@pytest.mark.parametrize(("damage", "expected_error"), ALL)
def test_damaged_ledger_is_rejected(
    mail: Mail, ledger: AgentFiles, damage: Damage, expected_error: str
) -> None:
    """Reads fail repeatedly with the expected error and change nothing. Verification also fails."""
    damage(ledger)
    before = snapshot(ledger.path)

    for _ in range(2):
        with pytest.raises(LedgerDamaged, match=expected_error):
            mail.sent(ALICE)
    (report,) = mail.verify(ALICE)

    assert not report.ok
    assert report.error is not None
    assert snapshot(ledger.path) == before


@pytest.mark.parametrize("upto", ["active", "row", "node"])
def test_in_flight_message_is_not_damage(mail: Mail, ledger: AgentFiles, upto: str) -> None:
    """The row and node of an in-flight message are accepted but not listed."""
    in_flight(ledger, upto=upto)
    result = mail.sent(ALICE)

    assert result.coverage == Partial(ledger.head()["since"], 1)
    assert len(result.messages) == 3


@pytest.mark.parametrize(
    ("damage", "expected_error"),
    [
        (lambda s, n: s.put_node({**n, "ordinal": 9}), "is not part of the agent's history"),
        (lambda s, n: s.put_node({**n, "previous": None}), "is not part of the agent's history"),
        (lambda s, n: s.put_node({**n, "rowDigest": "0" * 64}), "is not part of the agent's history"),
        (
            lambda s, n: edit_document(s.directory("messages") / f"{OTHER}.json", body="5"),
            "does not match the partly sent",
        ),
        (lambda s, n: s.active.unlink(), "as unfinished, but it is not the latest"),
        (
            lambda s, n: s.put("messages/1800000009999-aaaaaa.md.json", b""),
            "does not list message",
        ),
    ],
)
def test_in_flight_message_does_not_hide_damage(
    mail: Mail,
    ledger: AgentFiles,
    damage: Callable[[AgentFiles, dict[str, object]], object],
    expected_error: str,
) -> None:
    """An unrelated node or row, or a missing active marker, is still rejected."""
    following = in_flight(ledger, upto="row")
    damage(ledger, following)

    with pytest.raises(LedgerDamaged, match=expected_error):
        mail.sent(ALICE)


@pytest.mark.parametrize("name", ["pending", "messages", "commits", "keys", "."])
def test_temporary_files_are_invisible(mail: Mail, ledger: AgentFiles, name: str) -> None:
    """Temporary files in any ledger directory are ignored."""
    (ledger.path / name / ".message.tmp-1-2").write_bytes(b"half")

    assert isinstance(mail.sent(ALICE).coverage, Since)


def test_leftover_pending_record_is_cleaned_up(mail: Mail, ledger: AgentFiles) -> None:
    """A pending record for a committed row does not make coverage partial.

    Reads leave it in place. The next send removes it and writes the missing receipt.
    """
    mail.send(ALICE, BOB, "keyed", idempotency_key="last")
    newest = load(row(ledger, 3))
    ledger.put_pending(newest)
    keyed = {name: load(ledger.directory("keys") / name)["key"] for name in ledger.names("keys")}
    (lost,) = [name for name, key in keyed.items() if key == "last"]
    (ledger.directory("keys") / lost).unlink()

    assert isinstance(mail.sent(ALICE).coverage, Since)
    assert len(ledger.names("pending")) == 1
    assert mail.send(ALICE, BOB, "keyed", idempotency_key="last") == newest["filename"]
    assert ledger.names("pending") == []
    assert lost in ledger.names("keys")


@pytest.mark.parametrize(
    ("damage", "expected_error"),
    [
        (HEADS["missing"][0], "but no index.json"),
        (HEADS["rolled back"][0], "does not list message"),
        (HEADS["corrupt"][0], "reading ledger index"),
        (HEADS["to a lost node"][0], "commits/.*json is missing"),
        (HEADS["with one too many"][0], "but index.json counts 4"),
        (ROWS["the newest missing"][0], "sent message is missing"),
        (
            lambda s: edit_document(row(s, 2), body="b"),
            "a sent message does not match its hash in the ledger",
        ),
        (INTENTS["two"][0], "more than one message is pending"),
        (INTENTS["for an older row"][0], "as unfinished, but it is not the latest"),
        (INTENTS["a pointer alone, to nothing"][0], "its file in pending/ is missing"),
        (INTENTS["a pointer alone, to an older row"][0], "its file in pending/ is missing"),
        (INTENTS["with the pointer to another"][0], "has the wrong checksum for message"),
    ],
)
def test_send_rejects_damage_at_the_tip(
    mail: Mail, ledger: AgentFiles, bob: AgentFiles, damage: Damage, expected_error: str
) -> None:
    """Damage to the newest part of the ledger fails a send, and nothing is delivered."""
    damage(ledger)
    before = snapshot(ledger.path)
    copies = bob.inbox()
    if "does not list" in expected_error:  # a send checks only the tip, so the next read finds this damage
        mail.send(ALICE, BOB, "on a head that was put back")
        with pytest.raises(LedgerDamaged, match=expected_error):
            mail.sent(ALICE)
        return

    with pytest.raises(LedgerDamaged, match=expected_error):
        mail.send(ALICE, BOB, "more")

    assert (snapshot(ledger.path), bob.inbox()) == (before, copies)


AS_NOBODY = """
import os
from tessera.cli import main
from tessera.cli.message import mail, maintenance, views
from tessera import messages
if os.getuid() == 0:  # whom no right is denied
    os.setuid(65534)
main.main(["message", "sent", "h.alice"])
"""


@pytest.mark.parametrize("place", ["lock", "row", "head", "folder", "home"])
def test_permission_error_is_not_an_empty_list(
    mail: Mail, ledger: AgentFiles, place: str, catalog: Path
) -> None:
    """Without read permission, the command fails and prints no list."""
    path = {
        "lock": ledger.path / ".lock",
        "row": row(ledger),
        "head": ledger.index,
        "folder": ledger.directory("commits"),
        "home": ledger.path,
    }[place]
    for directory in (*catalog.rglob("*"), catalog, *catalog.parents):
        if (
            directory.is_dir()
            and str(directory) != "/"
            and os.access(directory, os.W_OK)
            and "pytest" in str(directory)
        ):
            directory.chmod(0o755)
    path.chmod(0)
    ran = run(catalog, code=AS_NOBODY)

    assert (ran.returncode, ran.stdout) == (1, "")
    assert "error: ledger_damaged: " in ran.stderr
    assert "Permission denied" in ran.stderr


@pytest.mark.parametrize("make", [Path.mkdir, os.mkfifo, lambda path: path.symlink_to("elsewhere")])
def test_lock_must_be_a_regular_file(mail: Mail, ledger: AgentFiles, make: Callable[[Path], object]) -> None:
    """A directory, pipe or symlink at the lock's path fails both reads and sends."""
    replace_file(ledger.path / ".lock", make)

    with pytest.raises(LedgerDamaged):
        mail.sent(ALICE)
    with pytest.raises(Exception, match=r"lock is not a regular file|may not have been sent"):
        mail.send(ALICE, BOB, "x")
