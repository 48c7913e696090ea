"""Recovery after a sender crashes: the message is delivered once, intact, under one filename."""

from __future__ import annotations

import os
import random
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tessera import messages
from tessera.core.runtime import real_runtime
from tessera.messages import Mail, directories
from tessera.messages.address_book import owner_tag
from tessera.messages.json_rows import Partial, Since, Unavailable
from tessera.testing import DEATH, World
from tests.messages.catalog_helpers import ALICE, BOB, AgentFiles, run
from tests.messages.crash_points import POINTS, PUBLISH_POINTS, crashing_runtime
from tests.messages.fake_os import RecordingOs, SimulatedCrash

pytestmark = pytest.mark.costly

UNLISTED = {"message.pending", "message.active", "message.recipient", "message.row", "message.node"}
CLEARED = ["message.pending_cleanup", "message.active_cleanup"]
COMMITTED = ["message.head", "message.key", *CLEARED]
LONG = "TESSERA_LONG" in os.environ


@pytest.mark.parametrize("keyed", [True, False], ids=["keyed", "unkeyed"])
@pytest.mark.parametrize("point", POINTS)
def test_retry_after_a_crash_at_each_point(
    mail: Mail, catalog: Path, alice: AgentFiles, bob: AgentFiles, point: str, keyed: bool
) -> None:
    """Reads report partial coverage after the crash, and a retry completes the original message.

    Without an idempotency key, a retry sends a second message once the pending record has been cleared.
    """
    args = ["send", BOB, "--as", ALICE, "-m", "hello", *(["--idempotency-key", "k"] if keyed else [])]
    died = run(catalog, *args, at=point)
    assert (died.returncode, died.stdout) == (DEATH, "")
    first = bob.inbox() or [name.removesuffix(".json") for name in alice.names("messages")]

    before = mail.sent(ALICE)
    listed = [row.filename for row in before.messages]
    assert isinstance(before.coverage, Since if point.endswith(("coverage", "active_cleanup")) else Partial)
    assert listed == (first if point in COMMITTED else [])

    with messages.open(catalog) as later:
        second = later.send(ALICE, BOB, "hello", idempotency_key="k" if keyed else None)
        after = later.sent(ALICE)
    expected = sorted({*first, second})
    assert len(expected) == (2 if point in CLEARED and not keyed else 1)
    assert isinstance(after.coverage, Since)
    assert [row.filename for row in after.messages] == expected == bob.inbox()
    assert (alice.names("pending"), alice.active.exists()) == ([], False)
    assert [report.ok for report in mail.verify(ALICE)] == [True]


@pytest.mark.parametrize("first", POINTS)
def test_crash_during_recovery(mail: Mail, catalog: Path, world: World, first: str) -> None:
    """Repeated crashes during recovery still produce one message, and reads in between succeed."""
    sent = AgentFiles(catalog, ALICE)
    with (
        messages.open(catalog, runtime=crashing_runtime(world, first)) as sender,
        pytest.raises(SimulatedCrash),
    ):
        sender.send(ALICE, BOB, "hello", idempotency_key="k")
    for second in PUBLISH_POINTS:
        with messages.open(catalog, runtime=crashing_runtime(world, second)) as sender:
            try:
                sender.send(ALICE, BOB, "hello", idempotency_key="k")
            except SimulatedCrash:
                assert not isinstance(mail.sent(ALICE).coverage, Unavailable)
                assert [report.ok for report in mail.verify(ALICE)] == [True]
    filename = mail.send(ALICE, BOB, "hello", idempotency_key="k")

    assert [row["filename"] for row in sent.rows()] == [filename] == AgentFiles(catalog, BOB).inbox()
    assert len(sent.names("commits")) == len(sent.names("keys")) == 1
    assert mail.sent(ALICE).coverage == Since(sent.head()["since"])


@pytest.mark.parametrize("point", [point for point in POINTS if point not in COMMITTED[1:]])
def test_next_send_completes_the_interrupted_one(mail: Mail, catalog: Path, world: World, point: str) -> None:
    """The interrupted message is delivered before the new one, and both are listed."""
    with (
        messages.open(catalog, runtime=crashing_runtime(world, point)) as sender,
        pytest.raises(SimulatedCrash),
    ):
        sender.send(ALICE, BOB, "first")
    world.pass_seconds(1)
    mail.send(ALICE, "h.carol", "second")
    bodies = [row.body for row in mail.sent(ALICE, include_body=True).messages]

    assert bodies == (["second\n"] if point == "message.coverage" else ["first\n", "second\n"])
    assert len(AgentFiles(catalog, BOB).inbox()) == len(bodies) - 1


@pytest.mark.parametrize("point", sorted(UNLISTED))
def test_temporary_files_of_a_crashed_sender_are_removed(
    mail: Mail, alice: AgentFiles, bob: AgentFiles, world, point: str
) -> None:
    """A sender's next send removes its own temporary files, but not those of other senders."""
    with (
        messages.open(mail.catalog.path, runtime=crashing_runtime(world, point)) as sender,
        pytest.raises(SimulatedCrash),
    ):
        sender.send(ALICE, BOB, "hello")
    owner = owner_tag(mail.find(ALICE))
    mine = [alice.path / f".message.tmp-{owner}-1"]
    mine += [
        alice.directory(name) / f".message.tmp-{owner}-1"
        for name in ("pending", "messages", "commits", "keys")
    ]
    if point not in ("message.row", "message.node"):  # once the row exists, recovery skips the inbox
        mine += [bob.box("inbox", f".message.tmp-{owner}-1")]
    other = bob.box("inbox", ".message.tmp-0123456789abcdef-1")
    for path in (*mine, other):
        path.write_bytes(b"half")
    assert mail.sent(ALICE).coverage == Partial(alice.head()["since"], 1)

    mail.send(ALICE, BOB, "hello")

    assert [path for path in mine if path.exists()] == []
    assert other.exists()


def test_recovery_does_not_redeliver_an_archived_message(mail: Mail, bob: AgentFiles, world: World) -> None:
    """A message archived between the crash and the recovery does not return to the inbox."""
    with (
        messages.open(mail.catalog.path, runtime=crashing_runtime(world, "message.recipient")) as sender,
        pytest.raises(SimulatedCrash),
    ):
        sender.send(ALICE, BOB, "hello", idempotency_key="k")
    (filename,) = bob.inbox()
    mail.archive(BOB, filename)

    assert mail.send(ALICE, BOB, "hello", idempotency_key="k") == filename
    assert bob.inbox() == []
    assert bob.box("archive", filename).exists()


class ArchiveBeforeDelivery(RecordingOs):
    """An `os` replacement that archives the message just before the sender redelivers it."""

    def __init__(self, callback: Callable[[], None]) -> None:
        super().__init__()
        self.callback = callback

    def link(self, src: str, dst: str, **options: Any) -> None:
        if self._at(dst, options["dst_dir_fd"]).endswith(f"inbox/{dst}"):
            self.callback()
        super().link(src, dst, **options)


def test_archiving_during_recovery(
    mail: Mail, bob: AgentFiles, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the recipient archives between the sender's check and its delivery, the new copy is removed."""
    crashing = crashing_runtime(world, "message.recipient")
    with messages.open(mail.catalog.path, runtime=crashing) as sender, pytest.raises(SimulatedCrash):
        sender.send(ALICE, BOB, "hello", idempotency_key="k")
    (name,) = bob.inbox()
    racing = ArchiveBeforeDelivery(lambda: bob.box("inbox", name).rename(bob.box("archive", name)))
    with monkeypatch.context() as patch:
        patch.setattr(directories, "os", racing)
        with messages.open(mail.catalog.path) as later:
            assert later.send(ALICE, BOB, "hello", idempotency_key="k") == name

    assert bob.inbox() == []
    assert bob.box("archive", name).exists()


def test_recovery_with_a_row_does_not_deliver_again(mail: Mail, bob: AgentFiles, world: World) -> None:
    """A row proves delivery, so a copy that the recipient has deleted is not restored."""
    with (
        messages.open(mail.catalog.path, runtime=crashing_runtime(world, "message.row")) as sender,
        pytest.raises(SimulatedCrash),
    ):
        sender.send(ALICE, BOB, "hello")
    (filename,) = bob.inbox()
    bob.box("inbox", filename).unlink()

    assert mail.send(ALICE, BOB, "hello") == filename
    assert bob.inbox() == []


SENDER = """
import sys
from tessera import messages
with messages.open(sys.argv[1]) as mail:
    for number in range(10**6):
        key = f"{sys.argv[2]}-{number}" if number % 2 else None
        filename = mail.send("h.alice", "h.bob", f"{sys.argv[2]} {number}", idempotency_key=key)
        sys.stdout.write(filename + "\\n")
        sys.stdout.flush()
"""


@pytest.mark.costly
def test_senders_killed_at_random_times(
    mail: Mail, catalog: Path, alice: AgentFiles, bob: AgentFiles
) -> None:
    """Acknowledged sends are in the ledger, every delivered message is recorded, and recovery completes."""
    rng = random.Random(20261130)
    acknowledged: list[str] = []
    for round_ in range(200 if LONG else 12):
        with subprocess.Popen(
            [sys.executable, "-c", SENDER, str(catalog), str(round_)], stdout=subprocess.PIPE, text=True
        ) as process:
            assert process.stdout is not None
            acknowledged += [process.stdout.readline().strip() for _ in range(rng.randrange(1, 4))]
            try:
                process.wait(timeout=rng.uniform(0, 0.06))
            except subprocess.TimeoutExpired:
                process.send_signal(signal.SIGKILL)
            acknowledged += process.stdout.read().split()
        history = mail.sent(ALICE)
        assert {*acknowledged} <= {row.filename for row in history.messages}
        known = {row["filename"] for row in alice.rows()} | alice.pending_filenames()
        assert {*bob.inbox()} <= known
    with messages.open(catalog, runtime=real_runtime()) as later:
        later.send(ALICE, BOB, "the last")
    assert isinstance(mail.sent(ALICE).coverage, Since)
    assert [row["filename"] for row in alice.rows()] == bob.inbox()
    assert [report.ok for report in mail.verify()] == [True, True, True]
