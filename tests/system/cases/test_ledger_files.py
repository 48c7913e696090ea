"""Faults in file-based mail that users of comparable systems have reported. See README.md."""

from __future__ import annotations

import errno
import itertools
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tessera import messages
from tessera.core.errors import IdempotencyConflict, TesseraError, Unavailable
from tessera.messages import Mail, directories
from tessera.messages.errors import IncompleteCoverage, LedgerDamaged, MessageCollision
from tessera.messages.json_rows import Partial, Since
from tessera.messages.json_rows import Unavailable as NoLedger
from tessera.testing import DEATH, World
from tests.messages.catalog_helpers import ALICE, BOB, CAROL, AgentFiles, load, run
from tests.messages.crash_points import POINTS, crashing_runtime
from tests.messages.damage_cases import edit_document, row
from tests.messages.fake_os import FailingOs, SimulatedCrash
from tests.messages.senders import PROCESSES, SENDS, collect_output, start_senders


@pytest.fixture
def mail(tmp_path: Path, world: World) -> Iterator[Mail]:
    """A catalog with three agents."""
    with messages.open(tmp_path / "catalog", runtime=world.runtime()) as mail:
        for address in (ALICE, BOB, CAROL):
            mail.add_agent(address)
        yield mail


@pytest.fixture
def catalog(mail: Mail) -> Path:
    return Path(mail.catalog.path)


@pytest.fixture
def alice(catalog: Path) -> AgentFiles:
    return AgentFiles(catalog, ALICE)


@pytest.fixture
def bob(catalog: Path) -> AgentFiles:
    return AgentFiles(catalog, BOB)


def send_and_crash(mail: Mail, world: World, point: str, key: str | None = None) -> bool:
    """Send "hello" from Alice to Bob with a simulated crash at `point`. Return True if it crashed."""
    with messages.open(mail.catalog.path, runtime=crashing_runtime(world, point)) as sender:
        try:
            sender.send(ALICE, BOB, "hello", idempotency_key=key)
        except SimulatedCrash:
            return True
    return False


@pytest.mark.costly
@pytest.mark.parametrize("one_sender", [False, True])
def test_l01_concurrent_senders(mail: Mail, catalog: Path, bob: AgentFiles, one_sender: bool) -> None:
    """L01: concurrent sends lose and duplicate nothing, and the sent list never shrinks."""
    senders = [ALICE] * PROCESSES if one_sender else [f"h.s{number}" for number in range(PROCESSES)]
    for sender in {*senders} - {ALICE}:
        mail.add_agent(sender)
    processes = start_senders(catalog, senders)
    known: set[str] = set()
    with messages.open(catalog) as reader:
        while any(process.poll() is None for process in processes):
            listed = {sent.filename for sent in reader.sent(senders[0]).messages}
            assert known <= listed
            known = listed
    sent_names = collect_output(processes)

    assert len({*sent_names}) == PROCESSES * SENDS == len(bob.inbox())
    assert sum(mail.count_sent(sender) for sender in {*senders}) == len(sent_names)
    assert all(report.ok for report in mail.verify())


@pytest.mark.costly
@pytest.mark.parametrize("point", POINTS)
def test_l03_crashed_sender_leaves_no_lock(mail: Mail, catalog: Path, point: str) -> None:
    """L03: a sender that crashes at any step leaves no lock behind, so the next send succeeds."""
    assert run(catalog, "send", BOB, "--as", ALICE, "-m", "hello", at=point).returncode == DEATH

    assert not isinstance(mail.sent(ALICE).coverage, NoLedger)
    mail.send(ALICE, CAROL, "next")
    assert isinstance(mail.sent(ALICE).coverage, Since)


def test_l03_directory_in_place_of_lock_file(mail: Mail, alice: AgentFiles) -> None:
    """L03: a directory in place of the lock file is an error for readers and senders, not an empty list."""
    mail.send(ALICE, BOB, "hello")
    (alice.path / ".lock").unlink()
    (alice.path / ".lock").mkdir()

    for action in (lambda: mail.sent(ALICE), lambda: mail.send(ALICE, BOB, "x")):
        with pytest.raises((LedgerDamaged, Unavailable)):
            action()


def test_l05_names_after_a_restored_copy(
    mail: Mail, alice: AgentFiles, bob: AgentFiles, world: World
) -> None:
    """L05: after an older copy is restored and the clock is set back, no name is reused or file
    overwritten.
    """
    mail.send(ALICE, BOB, "one")
    shutil.copytree(alice.path, alice.home / "copy")
    later = [mail.send(ALICE, BOB, f"later {number}") for number in range(3)]
    before = {name: bob.box("inbox", name).read_bytes() for name in bob.inbox()}
    shutil.rmtree(alice.path)
    (alice.home / "copy").rename(alice.path)
    world.pass_seconds(-3_600)
    fresh = [mail.send(ALICE, BOB, f"again {number}") for number in range(3)]

    assert not {*fresh} & {*later}
    assert {name: bob.box("inbox", name).read_bytes() for name in before} == before
    assert len(mail.sent(ALICE).messages) == 4


@pytest.mark.parametrize("damage", ["delete", "roll back"])
def test_l05_deleted_or_rolled_back_head(mail: Mail, alice: AgentFiles, damage: str) -> None:
    """L05: a deleted or rolled-back head leaves unexplained rows and raises `LedgerDamaged`."""
    mail.send(ALICE, BOB, "one")
    old = alice.index.read_bytes()
    mail.send(ALICE, BOB, "two")
    if damage == "delete":
        alice.index.unlink()
    else:
        alice.index.write_bytes(old)

    with pytest.raises(LedgerDamaged, match=r"but no index.json|does not list message"):
        mail.sent(ALICE)


@pytest.mark.costly
@pytest.mark.parametrize(
    ("number", "first"), [(errno.ENOSPC, 1), (errno.EDQUOT, 2), (errno.EIO, 3), (errno.EROFS, 4)]
)
def test_l07_disk_error_during_send(
    mail: Mail, catalog: Path, bob: AgentFiles, monkeypatch: pytest.MonkeyPatch, number: int, first: int
) -> None:
    """L07: a disk error at any step is reported, no partial record counts, and a retry succeeds."""
    for nth in itertools.count(first, 4):
        failing = FailingOs(nth, number, lasting=True)
        before = {*bob.inbox()}
        with monkeypatch.context() as patch, messages.open(catalog) as sender:
            patch.setattr(directories, "os", failing)
            try:
                sender.send(ALICE, BOB, f"message {nth}", idempotency_key=f"k{nth}")
            except Unavailable:
                assert failing.failed
        if not failing.failed:
            break
        assert all(report.ok for report in mail.verify())
        begun = {*bob.inbox()} - before
        name = mail.send(ALICE, BOB, f"message {nth}", idempotency_key=f"k{nth}")
        assert begun <= {name}
        assert {*bob.inbox()} - before == {name}
        assert list(catalog.rglob(".message.tmp-*")) == []
    assert mail.count_sent(ALICE) == 1 + (nth - first) // 4 > 6


@pytest.mark.parametrize("gone", ["node", "row", "head", "node and row", "the head goes back"])
def test_l08_truncated_ledger_is_detected(mail: Mail, alice: AgentFiles, gone: str) -> None:
    """L08: a truncated ledger is detected, unless the head and everything below it are rewritten together."""
    mail.send(ALICE, BOB, "one")
    old = alice.index.read_bytes()
    mail.send(ALICE, BOB, "two")
    (tip, node), _ = alice.chain()
    if "node" in gone:
        (alice.directory("commits") / f"{tip}.json").unlink()
    if "row" in gone:
        (alice.directory("messages") / f"{node['filename']}.json").unlink()
    if "goes back" in gone:
        alice.index.write_bytes(old)
    elif "head" in gone:
        alice.index.unlink()

    with pytest.raises(LedgerDamaged):
        mail.sent(ALICE)
    if gone == "node and row":  # the documented limit, since the head is the root of trust
        alice.index.write_bytes(old)
        assert mail.count_sent(ALICE) == 1


@pytest.mark.costly
@pytest.mark.parametrize("order", list(itertools.permutations(["read", "send", "verify"])), ids="-".join)
def test_l09_readers_and_recovery_agree(mail: Mail, world: World, order: tuple[str, ...]) -> None:
    """L09: after a crash, and a second during recovery, no order of read, send and verify finds damage."""
    actions: dict[str, Callable[[], object]] = {
        "read": lambda: mail.sent(ALICE).coverage,
        "send": lambda: mail.send(ALICE, BOB, "next"),
        "verify": lambda: [report.ok for report in mail.verify()],
    }
    for point, second in zip(POINTS, [*POINTS[3:], *POINTS[:3]], strict=True):
        send_and_crash(mail, world, point)
        send_and_crash(mail, world, second)
        for action in order:
            response = actions[action]()
            assert response == [True] * 3 if action == "verify" else response != NoLedger()
        assert isinstance(mail.sent(ALICE).coverage, Since)


def test_l10_message_archived_before_recovery(mail: Mail, bob: AgentFiles, world: World) -> None:
    """L10: if the recipient archives a crashed sender's message, recovery treats identical bytes as
    delivered.
    """
    send_and_crash(mail, world, "message.recipient", "k")
    (name,) = bob.inbox()
    mail.archive(BOB, name)
    content = bob.box("archive", name).read_bytes()
    bob.box("archive", name).write_bytes(b"other")
    with pytest.raises(MessageCollision):
        mail.send(ALICE, BOB, "hello", idempotency_key="k")
    bob.box("archive", name).write_bytes(content)

    assert mail.send(ALICE, BOB, "hello", idempotency_key="k") == name
    assert bob.inbox() == []


def test_l12_idempotency_key_scope(mail: Mail, alice: AgentFiles, world: World) -> None:
    """L12: an idempotency key binds one content to one recipient id, even after a crash before its
    receipt.
    """
    send_and_crash(mail, world, "message.head", "k")
    assert alice.names("keys") == []
    (first,) = [sent.filename for sent in mail.sent(ALICE).messages]
    mail.move_agent(BOB, "h.moved")

    assert mail.send(ALICE, "h.moved", "hello", idempotency_key="k") == first
    assert len(alice.names("keys")) == 1
    assert mail.send(ALICE, CAROL, "hello", idempotency_key="k") != first
    tagged = mail.send(ALICE, CAROL, "t", tags=["a", "b"], idempotency_key="l")
    assert mail.send(ALICE, CAROL, "t\n", tags=["a", "b"], idempotency_key="l") == tagged
    for other in ({"body": "t\n\n"}, {"tags": ["b", "a"]}, {"subject": ""}):
        with pytest.raises(IdempotencyConflict):
            mail.send(ALICE, CAROL, **{"body": "t", "tags": ["a", "b"], **other}, idempotency_key="l")
    mail.add_agent(BOB)
    assert mail.send(ALICE, BOB, "hello", idempotency_key="k") != first


def test_l13_sent_list_reports_its_coverage(mail: Mail, alice: AgentFiles, world: World) -> None:
    """L13: a sent list is complete, marked partial or unavailable, and has a count only if that is
    certain.
    """

    def count() -> int | str:
        try:
            return mail.count_sent(ALICE)
        except TesseraError as error:
            return error.code

    assert (mail.sent(ALICE).coverage, count()) == (NoLedger(), IncompleteCoverage.code)
    send_and_crash(mail, world, "message.coverage")
    since = alice.head()["since"]
    assert (mail.sent(ALICE).coverage, count()) == (Since(since), 0)
    send_and_crash(mail, world, "message.active")
    assert (mail.sent(ALICE).coverage, count()) == (Partial(since, 1), IncompleteCoverage.code)
    name = mail.send(ALICE, BOB, "hello")
    ts = load(row(alice, 0))["ts"]
    assert [sent.filename for sent in mail.sent(ALICE, since=ts - 1).messages] == [name]
    assert mail.sent(ALICE, since=ts).messages == []
    edit_document(alice.directory("commits") / f"{alice.chain()[0][0]}.json", ordinal=2)
    assert count() == LedgerDamaged.code
