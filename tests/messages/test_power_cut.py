"""Simulated power cuts: every delivered copy is recorded, and no head refers to lost data."""

from __future__ import annotations

import os
import random
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from tessera import messages
from tessera.messages import Mail, directories
from tessera.messages.json_rows import Since
from tessera.testing import World
from tests.messages.catalog_helpers import ALICE, BOB, AgentFiles, canonical, sha
from tests.messages.crash_points import crashing_runtime
from tests.messages.fake_os import RecordingOs, SimulatedCrash, SimulatedDisk

LONG = "TESSERA_LONG" in os.environ
CUTS = 1_000 if LONG else 60


@pytest.fixture(autouse=True)
def _no_real_syncs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Skip real syncs, since the power cuts are simulated."""
    monkeypatch.setattr(directories, "os", RecordingOs())


def run_scenario(mail: Mail, world: World, recorder: RecordingOs) -> None:
    """Run four sends, a crashed send and an archive, recording each acknowledged filename."""

    def acknowledge(filename: str) -> None:
        recorder.operations.append(("acknowledged", filename))

    acknowledge(mail.send(ALICE, BOB, "one", idempotency_key="k"))
    crashing = crashing_runtime(world, "message.node")
    with messages.open(mail.catalog.path, runtime=crashing) as sender, pytest.raises(SimulatedCrash):
        sender.send(ALICE, BOB, "two")
    acknowledge(mail.send(ALICE, BOB, "three", idempotency_key="l"))
    first = mail.sent(ALICE).messages[0].filename
    mail.archive(BOB, first)
    acknowledge(mail.send(ALICE, BOB, "four"))
    acknowledge(mail.send(BOB, ALICE, "five"))


@pytest.mark.costly
def test_cut_anywhere(
    mail: Mail, catalog: Path, world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After any cut, the ledgers hold every acknowledged message and the next send succeeds."""
    before = tmp_path / "before"
    shutil.copytree(catalog, before)
    recorder = RecordingOs()
    with monkeypatch.context() as patch:
        patch.setattr(directories, "os", recorder)
        with messages.open(catalog, runtime=world.runtime()) as observed:
            run_scenario(observed, world, recorder)
    rng = random.Random(7)
    operations = [
        tuple(rebased(part, catalog, before) for part in operation) for operation in recorder.operations
    ]
    places = range(len(operations)) if LONG else sorted(rng.sample(range(len(operations)), CUTS))
    for place in places:
        cut(before, operations[:place], tmp_path / "left", rng)


@pytest.mark.costly
@pytest.mark.parametrize("is_first", [False, True])
def test_cut_after_a_crash(
    mail: Mail, catalog: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_first: bool
) -> None:
    """A process that recovers a crashed sender's unsynced writes also makes them durable."""
    if not is_first:
        mail.send(ALICE, BOB, "the first makes the folders")
    before = tmp_path / "before"
    rng = random.Random(11)
    shutil.copytree(catalog, before)
    for nth in range(1, 200, 1 if LONG or is_first else 3):
        crashing = RecordingOs(nth)
        surviving = RecordingOs()
        for recorder in (crashing, surviving):
            record_send(recorder, catalog, monkeypatch)
        if crashing.left > 0:
            break
        operations = [
            tuple(rebased(part, catalog, before) for part in operation)
            for operation in crashing.operations + surviving.operations
        ]
        for place in {
            len(operations),
            *(rng.randrange(len(crashing.operations), len(operations)) for _ in range(3 if LONG else 1)),
        }:
            cut(before, operations[:place], tmp_path / "left", rng)
        shutil.rmtree(catalog)
        shutil.copytree(before, catalog)
    assert nth > 40


@pytest.mark.costly
def test_cut_after_a_crash_at_the_head(
    mail: Mail, catalog: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a crash between renaming and syncing the head, recovery syncs it before cleaning up."""
    mail.send(ALICE, BOB, "the first makes the folders")
    before = tmp_path / "before"
    rng = random.Random(13)
    shutil.copytree(catalog, before)
    rehearsal = RecordingOs()
    record_send(rehearsal, catalog, monkeypatch)
    shutil.rmtree(catalog)
    shutil.copytree(before, catalog)
    crashing = RecordingOs(rehearsal.renamed_at + 1)
    surviving = RecordingOs()
    for recorder in (crashing, surviving):
        record_send(recorder, catalog, monkeypatch)
    assert crashing.operations[-1][0] == "rename"
    operations = [
        tuple(rebased(part, catalog, before) for part in operation)
        for operation in crashing.operations + surviving.operations
    ]
    for place in range(len(crashing.operations), len(operations) + 1):
        for _ in range(4):
            cut(before, operations[:place], tmp_path / "left", rng)


def record_send(recorder: RecordingOs, catalog: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Record the disk operations of a keyed send until it completes or crashes."""
    with monkeypatch.context() as patch, suppress(SimulatedCrash):
        patch.setattr(directories, "os", recorder)
        with messages.open(catalog) as observed:
            recorder.operations.append(
                ("acknowledged", observed.send(ALICE, BOB, "hello", idempotency_key="k"))
            )


def test_cut_while_creating_the_catalog(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Acknowledged agents and messages in a new catalog survive a cut."""
    live = tmp_path / "live"
    before = tmp_path / "before"
    live.mkdir()
    before.mkdir()
    recorder = RecordingOs()
    with monkeypatch.context() as patch:
        patch.setattr(directories, "os", recorder)
        with messages.open(live / "state" / "catalog", runtime=world.runtime()) as mail:
            for address in (ALICE, BOB):
                recorder.operations.append(("acknowledged", mail.add_agent(address).agent.known_id))
            recorder.operations.append(("acknowledged", mail.send(ALICE, BOB, "hello")))
    operations = [
        tuple(rebased(part, live, before) for part in operation) for operation in recorder.operations
    ]
    rng = random.Random(3)
    for place in range(len(operations) + 1):
        disk = SimulatedDisk(before)
        for operation in operations[:place]:
            if operation[0] != "acknowledged":
                disk.replay(operation)
        disk.cut_power(tmp_path / "left", rng)
        acknowledged = [operation[1] for operation in operations[:place] if operation[0] == "acknowledged"]
        with messages.open(tmp_path / "left" / "state" / "catalog") as mail:
            for agent in acknowledged[:2]:
                assert mail.find(messages.AgentId(agent))
            if acknowledged[2:]:
                assert [row.filename for row in mail.sent(ALICE).messages] == acknowledged[2:]
                assert [row.filename for row in mail.ls(BOB)] == acknowledged[2:]
        shutil.rmtree(tmp_path / "left")
    assert len(acknowledged) == 3


def cut(before: Path, operations: list[tuple[Any, ...]], left: Path, rng: random.Random) -> None:
    """Simulate a power cut after these operations, and check the result."""
    disk = SimulatedDisk(before)
    for operation in operations:
        if operation[0] != "acknowledged":
            disk.replay(operation)
    disk.cut_power(left, rng)
    check(left, [operation[1] for operation in operations if operation[0] == "acknowledged"])
    shutil.rmtree(left)


def rebased(part: Any, old: Path, new: Path) -> Any:
    """Rewrite a recorded path so that it points into the copy of the catalog."""
    return part.replace(str(old), str(new), 1) if isinstance(part, str) else part


def check(left: Path, acknowledged: list[str]) -> None:
    """Assert that a catalog is consistent and writable after a cut."""
    with messages.open(left) as mail:
        rows: set[str] = set()
        for sender, recipient in ((ALICE, BOB), (BOB, ALICE)):
            rows |= {row.filename for row in mail.sent(sender).messages}
            sent = AgentFiles(left, sender)
            known = {row["filename"] for row in sent.rows()}
            known |= sent.pending_filenames()
            boxes = [*mail.ls(recipient), *mail.ls(recipient, archive=True)]
            assert {row.filename for row in boxes} <= known
        assert {*acknowledged} <= rows
        for sender, recipient in ((ALICE, BOB), (BOB, ALICE)):
            mail.send(sender, recipient, "after the cut")
            assert isinstance(mail.sent(sender).coverage, Since)
        assert all(report.ok for report in mail.verify())


def test_sync_order(mail: Mail, monkeypatch: pytest.MonkeyPatch, catalog: Path) -> None:
    """Each file is synced before it is linked, and each directory before the next step."""
    mail.send(ALICE, BOB, "the first makes the folders")
    recorder = RecordingOs()
    with monkeypatch.context() as patch:
        patch.setattr(directories, "os", recorder)
        with messages.open(catalog) as observed:
            filename = observed.send(ALICE, BOB, "hello", idempotency_key="k")
    prefix = f"{catalog}/agents/h/"
    remaining = [
        tuple(part.removeprefix(prefix) for part in operation)
        for operation in recorder.operations
        if operation[0] != "write"
    ]
    steps = []
    while remaining:
        named = [operation for operation in remaining[:4] if operation[0] in ("link", "rename")]
        if named:
            temp, name = named[0][1:]
            directory = os.path.dirname(name)
            drop = [] if named[0][0] == "rename" else [("unlink", temp)]
            expected = [("create", temp), ("fsync", temp), named[0], *drop, ("fsync", directory)]
        else:
            name = remaining[0][1]
            expected = [("unlink", name), ("fsync", os.path.dirname(name))]
        assert remaining[: len(expected)] == expected
        del remaining[: len(expected)]
        steps.append(name.replace(filename, "FILE"))

    alice = AgentFiles(catalog, ALICE)
    (row,) = [row for row in alice.rows() if row["idempotencyKey"] == "k"]
    node, _ = alice.chain()[0]
    sent = "alice/resources/sent"
    pending = f"{sent}/pending/{sha(canonical(row))}.json"
    assert steps == [
        pending,
        f"{sent}/active.json",
        "bob/resources/inbox/FILE",
        f"{sent}/messages/FILE.json",
        f"{sent}/commits/{node}.json",
        f"{sent}/index.json",
        f"{sent}/keys/{alice.names('keys')[0]}",
        pending,
        f"{sent}/active.json",
    ]
