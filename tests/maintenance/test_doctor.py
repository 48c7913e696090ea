"""`doctor` detects each kind of problem with a SQLite store and suggests a fix."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import namedtuple
from pathlib import Path

import pytest

import tessera
from tessera.maintenance import doctor
from tessera.maintenance.backup import backup
from tessera.maintenance.models import Advice, Diagnosis
from tessera.storage.sqlite import lock_holders
from tessera.storage.sqlite.migrate import migrations
from tessera.testing import World
from tests.maintenance.conftest import SampleStore
from tests.maintenance.sample_data import contents, sql
from tests.support.raw_sql import open_sqlite
from tests.support.rights import WITHOUT_ROOTS_RIGHT

QUICK = 0.05  # seconds to wait for a lock


def diagnose(sample: SampleStore, path: str | None = None) -> Diagnosis:
    """Diagnose the store on the sample's clock."""
    return doctor.doctor(path or sample.path, sample.world.runtime(), patience_seconds=QUICK)


def needing_action(found: Diagnosis) -> list[Advice]:
    """Return the advice that needs action, and assert that each item suggests a fix."""
    needed = [advice for advice in found.advice if advice.level == "act"]
    assert found.ok == (not needed)
    assert all(advice.do for advice in needed)
    return needed


def only(found: Diagnosis, subject: str, words: str) -> Advice:
    """Assert that exactly one item needs action, with this subject and text, and return it."""
    (advice,) = needing_action(found)
    assert (advice.subject, words in advice.says) == (subject, True), advice
    return advice


def test_a_healthy_store_needs_no_action(sample: SampleStore) -> None:
    """A healthy store gets a result for each subject and is not modified."""
    before = contents(sample.path)
    found = diagnose(sample)

    assert found.ok
    assert [advice.subject for advice in found.advice] == [
        "file",
        "disk",
        "pages",
        "log",
        "locks",
        "clock",
        "reaper",
        "failures",
        "questions",
    ]
    assert [advice.level for advice in found.advice] == ["fine"] * 7 + ["note"] * 2
    assert contents(sample.path) == before


@pytest.mark.costly
def test_a_diagnosis_leaves_the_files_unchanged(sample: SampleStore) -> None:
    """A diagnosis and a backup leave the store's file, and a crashed process's write-ahead log, unchanged."""
    before = Path(sample.path).read_bytes()
    diagnose(sample)
    backup(sample.path, str(sample.directory / "b.db"), sample.world.runtime())
    assert {file.name for file in sample.directory.iterdir()} == {"store.db", "b.db"}
    assert Path(sample.path).read_bytes() == before

    code = f"import os, tessera; s = tessera.open({sample.path!r}); s.define_queue('late'); os._exit(9)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 9
    log = Path(f"{sample.path}-wal").read_bytes()
    assert diagnose(sample).ok
    backup(sample.path, str(sample.directory / "b.db"), sample.world.runtime(), force=True)
    assert log
    assert Path(f"{sample.path}-wal").read_bytes() == log
    with sample.open(str(sample.directory / "b.db")) as store:
        assert "late" in {queue.name for queue in store.queues()}


def test_a_missing_store_is_reported(sample: SampleStore) -> None:
    """A missing file or directory is reported, and no store is created."""
    only(diagnose(sample, str(sample.directory / "no.db")), "file", "no store at")
    only(diagnose(sample, str(sample.directory / "no" / "no.db")), "file", "the directory of")
    only(diagnose(sample, str(sample.directory)), "file", "is not a file")

    assert not (sample.directory / "no.db").exists()


def test_foreign_files_are_reported(sample: SampleStore) -> None:
    """A text file, another program's database and a newer store each get their own message."""
    directory = sample.directory
    (directory / "text").write_text("a shopping list " * 1_000)
    open_sqlite(directory / "foreign").execute("create table theirs (a)")
    only(diagnose(sample, str(directory / "text")), "file", "not a SQLite database")
    only(diagnose(sample, str(directory / "foreign")), "file", "not a Tessera store")
    sql(sample.path, f"insert into migrations values ({len(migrations()) + 1}, 'later', 0)")
    assert "upgrade" in (only(diagnose(sample), "file", "newer Tessera").do or "")


def test_an_older_schema_is_a_note(sample: SampleStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """An older schema is only a note, because opening the store upgrades it."""
    known = migrations()
    monkeypatch.setattr(
        "tessera.storage.sqlite.probe.migrations", lambda: [*known, (len(known) + 1, "more", "")]
    )
    found = diagnose(sample)

    assert found.ok
    assert any(advice.level == "note" and "older version" in advice.says for advice in found.advice)


def test_an_incomplete_search_index_is_a_note(sample: SampleStore) -> None:
    """Records that are not indexed yet are a note until `reap` has indexed them."""
    sql(sample.path, "insert into meta (name, value) values ('catch_up', '[0,\"\",\"\"]')")
    assert [(advice.level, advice.do) for advice in diagnose(sample).advice if advice.subject == "nouns"] == [
        ("note", "start `tessera serve` or run `tessera reap` to index them")
    ]
    with sample.open() as store:
        store.reap()
    assert not [advice for advice in diagnose(sample).advice if advice.subject == "nouns"]


@pytest.mark.parametrize(
    ("barred", "mode", "words"),
    [
        ("store.db", os.R_OK, "is not readable"),
        ("store.db", os.W_OK, "is not writable by this user"),
        ("", os.W_OK, "the directory of"),
    ],
)
def test_missing_permissions_are_reported(
    sample: SampleStore, monkeypatch: pytest.MonkeyPatch, barred: str, mode: int, words: str
) -> None:
    """A file or directory that the user cannot read or write is reported."""
    barred_path = sample.directory / barred
    monkeypatch.setattr(os, "access", lambda path, access: (Path(path), access) != (barred_path, mode))

    only(diagnose(sample), "file", words)


def test_damaged_pages_are_reported(sample: SampleStore) -> None:
    """Damaged pages are reported with a fix, and the checks of the contents are skipped."""
    connection = open_sqlite(sample.path)
    connection.execute("pragma wal_checkpoint(truncate)").fetchall()
    root = connection.execute("select rootpage from sqlite_schema where name = 'tasks_of_parent'").get
    connection.close()
    with Path(sample.path).open("r+b") as file:
        file.seek((root - 1) * 4096)
        file.write(b"\x5a" * 4096)
    needed = needing_action(diagnose(sample))

    assert [advice.subject for advice in needed] in (["pages"], ["file"])
    assert "damaged" in needed[0].says
    assert "tessera restore" in (needed[0].do or "")


def test_low_disk_space_is_reported(sample: SampleStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """A nearly full disk is reported before writes start to fail."""
    usage = namedtuple("room", "f_bavail f_frsize")(1_000, 4_096)
    monkeypatch.setattr(os, "statvfs", lambda directory: usage)

    only(diagnose(sample), "disk", "3.9 MiB free")


def test_a_held_write_lock_is_reported(sample: SampleStore) -> None:
    """A held write lock is reported, with the process id if the system provides it."""
    code = (
        f"import apsw; c = apsw.Connection({sample.path!r}); c.execute('begin immediate'); "
        "print('held', flush=True); input()"
    )
    with sample.open():
        other = subprocess.Popen(
            [sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        assert other.stdout.readline() == "held\n"
        found = only(diagnose(sample), "locks", "write lock has been held")
        holders = lock_holders.holders(sample.path)
        other.communicate("\n")
        assert diagnose(sample).ok
    if holders.known:
        assert str(other.pid) in found.says
        assert holders.writing == {other.pid}
        assert holders.present == {other.pid, os.getpid()}


def test_a_reader_that_keeps_the_wal_large_is_reported(
    sample: SampleStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A large write-ahead log is reported, with the reader that keeps it from shrinking."""
    monkeypatch.setattr(doctor, "WAL_BYTES_LARGE", 50_000)
    code = (
        f"import apsw; c = apsw.Connection({sample.path!r}); c.execute('begin'); "
        "c.execute('select count(*) from events').fetchall(); print('reads', flush=True); input()"
    )
    with sample.open() as store:
        other = subprocess.Popen(
            [sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        assert other.stdout.readline() == "reads\n"
        for number in range(40):
            store.enqueue(queue="q", kind="k", brief={"n": number})
        found = only(diagnose(sample), "log", "write-ahead log is")
        known = lock_holders.holders(sample.path).known
        other.communicate("\n")
    if known:
        assert str(other.pid) in found.says


def test_a_clock_that_is_behind_is_reported(sample: SampleStore) -> None:
    """A clock that is behind the store's latest timestamp is reported, with the consequences."""
    sample.world.now_us -= 7_000_000
    found = only(diagnose(sample), "clock", "7 s behind")

    assert "leases do not expire" in (found.do or "")


def test_overdue_work_is_reported(sample: SampleStore) -> None:
    """Recently overdue work is a note. After a minute it needs action."""
    sample.world.pass_seconds(90)  # `held` has missed its heartbeats
    found = diagnose(sample)
    assert found.ok
    assert [advice.level for advice in found.advice if advice.subject == "late"] == ["note"]
    sample.world.pass_seconds(3_000)  # the released child is now due as well
    late, reaper = needing_action(diagnose(sample))
    with sample.open() as store:
        store.reap()

    assert "1 expired leases and 1 overdue tasks" in late.says
    assert "last ran 3090 s ago" in reaper.says
    assert diagnose(sample).ok


def test_a_leftover_partial_file_is_a_note(sample: SampleStore) -> None:
    """A partial file from an interrupted copy is a note."""
    (sample.directory / "store.db.1.partial").write_text("")
    found = diagnose(sample)

    assert found.ok
    assert any("store.db.1.partial" in advice.says for advice in found.advice if advice.level == "note")


def test_doctor_accepts_a_store_url(sample: SampleStore) -> None:
    """`tessera.doctor` accepts a store URL."""
    world = World()
    world.now_us = sample.world.now_us
    assert tessera.doctor(f"sqlite:///{sample.path}", runtime=world.runtime()).store == sample.path


def test_no_lock_holders_are_reported_without_a_lock_table(
    sample: SampleStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the system has no lock table, no lock holders are reported."""
    monkeypatch.setattr(lock_holders, "TABLE", sample.directory / "none")

    assert lock_holders.holders(sample.path) == lock_holders.Holders()
    assert lock_holders.describe_others(sample.path) == ""
    assert diagnose(sample).ok


@pytest.mark.parametrize(
    ("version", "has"),
    [("3.51.2", True), ("3.51.3", False), ("3.54.1", False), ("3.50.6", True), ("3.50.7", False),
     ("3.44.6", False), ("3.45.0", True), ("3.6.23", False)],
)  # fmt: skip
def test_versions_with_the_wal_reset_bug(version: str, has: bool) -> None:
    """SQLite fixed the bug in 3.51.3, and backported the fix to 3.50.7 and 3.44.6."""
    assert doctor.has_wal_reset_bug(version) is has


def test_a_sqlite_with_the_wal_reset_bug_is_reported(
    sample: SampleStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An affected SQLite version is reported, with the command to upgrade it."""
    monkeypatch.setattr("apsw.sqlite_lib_version", lambda: "3.51.2")
    assert "install 'apsw>=" in (only(diagnose(sample), "sqlite", "SQLite 3.51.2 has a bug").do or "")


def test_missing_ofd_locks_are_reported(sample: SampleStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """The kernel rejects an unknown command as it would on a system without these locks."""
    with monkeypatch.context() as patch:
        patch.setattr("tessera.storage.sqlite.lasting_locks._SET", 9_999)
        assert "another local disk" in (only(diagnose(sample), "disk", "(OFD) locks").do or "")


def test_missing_permissions_are_not_damage(sample: SampleStore) -> None:
    """Missing write permissions are reported as such, without advice to restore a backup."""
    code = (
        "import sys, tessera\nfor one in tessera.doctor(sys.argv[1]).advice:\n"
        "    if one.level == 'act': print(one.says, one.do)"
    )
    for mode, file_mode, words in ((0o555, 0o644, "the directory of"), (0o755, 0o444, "is not writable")):
        sample.directory.chmod(mode)
        Path(sample.path).chmod(file_mode)
        program = [*WITHOUT_ROOTS_RIGHT, sys.executable, "-c", code, sample.path]
        output = subprocess.run(program, stdout=subprocess.PIPE, text=True, check=True).stdout
        sample.directory.chmod(0o755)
        assert words in output, output
        assert "restore FILE" not in output
