"""Tests that a full, read-only or damaged disk gives a clear error and no partial write."""

from __future__ import annotations

import errno
import os
import resource
import subprocess
import sys
import time
from pathlib import Path

import pytest

import tessera
from tessera.core.errors import Unavailable
from tessera.storage.disk_checks import DISK_CHECK_SECONDS
from tessera.testing import World
from tests.support.raw_sql import open_sqlite
from tests.support.rights import WITHOUT_ROOTS_RIGHT

HOLDS_THE_CHECKPOINT_LOCK = """
import fcntl, sys
with open(sys.argv[1], "r+b") as file:
    fcntl.lockf(file, fcntl.LOCK_EX, 1, 121)
    print("held", flush=True)
    sys.stdin.read()
"""


def test_a_full_disk_is_reported(tmp_path: Path, world: World, caplog: pytest.LogCaptureFixture) -> None:
    """A full disk gives `unavailable` and one log line. The store works again once there is space."""
    with tessera.open(str(tmp_path / "s.db"), runtime=world.runtime()) as store:
        store.define_queue("q")
        connection = store._transport._engine._writer.connection
        pages = connection.execute("pragma page_count").get
        connection.execute(f"pragma max_page_count = {pages}")
        with pytest.raises(Unavailable, match="disk is full"):
            store.enqueue(queue="q", kind="k", brief={"x": "y" * 100_000})
        assert store.counts(recount=True).agree
        assert store.counts().queues["q"].ready == 0
        assert [len(record.getMessage().splitlines()) for record in caplog.records] == [1]
        assert caplog.records[0].exc_info is None
        connection.execute("pragma max_page_count = 1000000")
        store.enqueue(queue="q", kind="k", brief={"x": "y" * 100_000})

        assert store.counts(recount=True).queues["q"].ready == 1


def test_many_small_commits_keep_the_wal_short(
    tmp_path: Path, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Many small commits trigger a checkpoint, so the WAL restarts."""
    monkeypatch.setattr("tessera.storage.sqlite.wal.CHECKPOINT_COMMITS", 8)
    with tessera.open(str(tmp_path / "s.db"), runtime=world.runtime()) as store:
        store.define_queue("q")
        sizes = []
        for _ in range(64):
            store.pause_queue("q")
            sizes.append((tmp_path / "s.db-wal").stat().st_size)
        assert sizes[-1] == sizes[15] > 0


def test_a_failed_checkpoint_is_logged(
    tmp_path: Path, world: World, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A failed checkpoint is logged and does not affect the commit."""
    monkeypatch.setattr("tessera.storage.sqlite.wal.CHECKPOINT_COMMITS", 1)
    unlimited = resource.getrlimit(resource.RLIMIT_FSIZE)
    with tessera.open(str(tmp_path / "s.db"), runtime=world.runtime()) as store:
        store.define_queue("q")
        resource.setrlimit(resource.RLIMIT_FSIZE, ((tmp_path / "s.db").stat().st_size, unlimited[1]))
        try:
            store.enqueue(queue="q", kind="k", brief={"x": "y" * 100_000})
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, unlimited)
        assert "could not be checkpointed" in caplog.text
        assert store.counts(recount=True).queues["q"].ready == 1


def test_a_concurrent_checkpoint_is_skipped(
    tmp_path: Path, world: World, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A checkpoint is skipped silently while another process is running one."""
    monkeypatch.setattr("tessera.storage.sqlite.wal.CHECKPOINT_COMMITS", 1)
    with tessera.open(str(tmp_path / "s.db"), runtime=world.runtime()) as store:
        store.define_queue("q")
        moved = (tmp_path / "s.db").stat().st_size
        program = [sys.executable, "-c", HOLDS_THE_CHECKPOINT_LOCK, str(tmp_path / "s.db-shm")]
        with subprocess.Popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
            assert other.stdout is not None
            other.stdout.readline()
            store.enqueue(queue="q", kind="k", brief={"x": "y" * 100_000})
            assert (tmp_path / "s.db").stat().st_size == moved
            other.communicate()
        assert caplog.records == []
        store.pause_queue("q")
        assert (tmp_path / "s.db").stat().st_size > moved


def test_a_damaged_file_is_reported(tmp_path: Path) -> None:
    """A store with overwritten pages gives `unavailable` and reports the damage."""
    path = tmp_path / "s.db"
    with tessera.open(str(path)) as store:
        store.define_queue("q")
        for number in range(200):
            store.enqueue(queue="q", kind="k", brief={"n": number})
    open_sqlite(path).execute("pragma wal_checkpoint(truncate)").fetchall()
    blob = bytearray(path.read_bytes())
    blob[8 * 4096 :] = b"\x5a" * (len(blob) - 8 * 4096)
    path.write_bytes(bytes(blob))

    with pytest.raises(Unavailable, match="damaged"):
        read_all(str(path))


def read_all(path: str) -> None:
    """Open the store and read all its tasks."""
    with tessera.open(path) as store:
        store.counts(recount=True)
        store.tasks(limit=1_000)


def test_a_killed_process_loses_no_acknowledged_write(tmp_path: Path) -> None:
    """A process that exits without closing loses no acknowledged write."""
    path = str(tmp_path / "s.db")
    code = (
        f"import os, tessera; s = tessera.open({path!r}); s.define_queue('q');"
        "[s.enqueue(queue='q', kind='k', brief={}) for _ in range(20)]; os._exit(9)"
    )
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 9

    with tessera.open(path) as store:
        assert store.counts(recount=True).queues["q"].ready == 20
        assert store.counts(recount=True).agree


AS_ON_MACOS = """
import fcntl, os, sys
del os.fdatasync, fcntl.F_OFD_SETLK, fcntl.F_OFD_GETLK
fcntl.F_FULLFSYNC, real, full = 51, fcntl.fcntl, []
fcntl.fcntl = lambda file, command, *more: full.append(file) if command == 51 else real(file, command, *more)
import tessera
with tessera.open(sys.argv[1]) as store:
    store.define_queue("q")
    before = len(full)
    store.enqueue(queue="q", kind="k", brief={})
    assert len(full) == before + 1
"""


@pytest.mark.external
@pytest.mark.usefixtures("new_interpreters")
def test_a_store_works_without_fdatasync(tmp_path: Path) -> None:
    """With only the system calls of macOS, a store opens and each write flushes the drive's cache."""
    subprocess.run([sys.executable, "-c", AS_ON_MACOS, str(tmp_path / "s.db")], check=True)
    with tessera.open(str(tmp_path / "s.db")) as store:
        assert store.counts(recount=True).queues["q"].ready == 1


def test_a_read_only_disk_fails_writes_but_not_reads(path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """On a read-only disk, writes fail, reads work and the health check fails, until the disk recovers."""

    def pwrite(*_: object) -> int:
        raise OSError(errno.EROFS, "Read-only file system")

    with tessera.open(path) as store:
        store.tasks()
        with monkeypatch.context() as broken:
            broken.setattr(os, "pwrite", pwrite)
            time.sleep(2 * DISK_CHECK_SECONDS)
            with pytest.raises(Unavailable, match="disk has become read-only") as raised:
                store.enqueue(queue="q", kind="k", brief={})
            assert raised.value.definite
            assert len(store.tasks().tasks) == 1
            assert not store.health().db_ok
        time.sleep(2 * DISK_CHECK_SECONDS)
        store.enqueue(queue="q", kind="k", brief={})
        assert store.health().db_ok


ONLY_READS = """
import sys, tessera
with tessera.open(sys.argv[1]) as store:
    print(len(store.tasks().tasks), store.health().db_ok, store.verify().ok)
    try:
        store.define_queue("x")
    except tessera.TesseraError as error:
        print(error.code, error.definite)
"""


def test_a_store_can_be_read_without_write_permission(path: str) -> None:
    """A user with read-only access can read everything, and writes are rejected."""
    files = [Path(path + end) for end in ("", "-wal", "-shm")]
    with tessera.open(path) as store:
        store.enqueue(queue="q", kind="k", brief={})
        for file in files:
            file.chmod(0o444)
        program = [*WITHOUT_ROOTS_RIGHT, sys.executable, "-c", ONLY_READS, path]
        output = subprocess.run(program, stdout=subprocess.PIPE, text=True, check=True).stdout
        for file in files:
            file.chmod(0o644)
    assert output.splitlines() == ["2 False True", "unavailable True"]


def test_a_file_size_limit_is_reported(path: str) -> None:
    """Hitting the file size limit gives an error that names it, and changes nothing."""
    unlimited = resource.getrlimit(resource.RLIMIT_FSIZE)
    with tessera.open(path) as store:
        resource.setrlimit(resource.RLIMIT_FSIZE, (os.stat(f"{path}-wal").st_size + 8192, unlimited[1]))
        try:
            with pytest.raises(Unavailable, match=r"ulimit -f") as raised:
                store.enqueue(queue="q", kind="k", brief={"x": "y" * 100_000})
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, unlimited)
        assert raised.value.definite
        assert store.counts(recount=True).queues["q"].ready == 1
