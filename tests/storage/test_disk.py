"""What a full disk, a read-only file or a damaged one does: a clear refusal, nothing by half."""

from __future__ import annotations

import errno
import os
import resource
import subprocess
import sys
import time
from pathlib import Path

import apsw
import pytest

import tessera
from tessera.core.errors import Unavailable
from tessera.core.limits import DISK_LOOK_SECONDS
from tessera.testing import World
from tests.support.rights import WITHOUT_ROOTS_RIGHT

HOLDS_THE_CHECKPOINT_LOCK = """
import fcntl, sys
with open(sys.argv[1], "r+b") as file:
    fcntl.lockf(file, fcntl.LOCK_EX, 1, 121)
    print("held", flush=True)
    sys.stdin.read()
"""


def test_a_full_disk_is_told(tmp_path: Path, world: World, caplog: pytest.LogCaptureFixture) -> None:
    """When the file can grow no more a verb answers `unavailable`, leaves nothing by half and one line in the
    process's log, and the store goes on once there is room.
    """
    with tessera.open(str(tmp_path / "s.db"), runtime=world.runtime()) as store:
        store.define_queue("q")
        connection = store._door._engine._writer.connection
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


def test_many_small_commits_keep_the_log_short(
    tmp_path: Path, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Commits that write the same pages over and over have them moved from the log, which starts anew."""
    monkeypatch.setattr("tessera.storage.sqlite.checkpoints.CHECKPOINT_COMMITS", 8)
    with tessera.open(str(tmp_path / "s.db"), runtime=world.runtime()) as store:
        store.define_queue("q")
        sizes = []
        for _ in range(64):
            store.pause_queue("q")
            sizes.append((tmp_path / "s.db-wal").stat().st_size)
        assert sizes[-1] == sizes[15] > 0


def test_a_log_that_cannot_be_moved_is_told(
    tmp_path: Path, world: World, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A commit stands even if moving the log fails after it; the failure is in the process's log."""
    monkeypatch.setattr("tessera.storage.sqlite.checkpoints.CHECKPOINT_COMMITS", 1)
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


def test_a_log_that_another_process_moves_is_no_trouble(
    tmp_path: Path, world: World, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """While another process moves the log nobody else can, and nobody is told: it is being done."""
    monkeypatch.setattr("tessera.storage.sqlite.checkpoints.CHECKPOINT_COMMITS", 1)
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


def test_a_damaged_file_is_told(tmp_path: Path) -> None:
    """A store whose pages are overwritten answers `unavailable` and says what to do."""
    path = tmp_path / "s.db"
    with tessera.open(str(path)) as store:
        store.define_queue("q")
        for number in range(200):
            store.enqueue(queue="q", kind="k", brief={"n": number})
    apsw.Connection(str(path)).execute("pragma wal_checkpoint(truncate)").fetchall()
    blob = bytearray(path.read_bytes())
    blob[8 * 4096 :] = b"\x5a" * (len(blob) - 8 * 4096)
    path.write_bytes(bytes(blob))

    with pytest.raises(Unavailable, match="damaged"):
        read_all(str(path))


def read_all(path: str) -> None:
    """Open the store and look at everything in it."""
    with tessera.open(path) as store:
        store.counts(recount=True)
        store.tasks(limit=1_000)


def test_a_killed_process_leaves_a_whole_store(tmp_path: Path) -> None:
    """A process that dies without closing leaves everything it was answered, and a store that opens."""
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


def test_a_system_without_fdatasync(tmp_path: Path) -> None:
    """Where the system lacks what macOS lacks a store opens, and a verb is answered once the drive has
    emptied its cache.
    """
    subprocess.run([sys.executable, "-c", AS_ON_MACOS, str(tmp_path / "s.db")], check=True)
    with tessera.open(str(tmp_path / "s.db")) as store:
        assert store.counts(recount=True).queues["q"].ready == 1


def test_a_disk_that_has_become_read_only(path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """A store whose disk takes nothing any more refuses to write and says why; looks go on, health says that
    the store is not well, and once the disk is mended all goes on.
    """

    def pwrite(*_: object) -> int:
        raise OSError(errno.EROFS, "Read-only file system")

    with tessera.open(path) as store:
        store.tasks()
        with monkeypatch.context() as broken:
            broken.setattr(os, "pwrite", pwrite)
            time.sleep(2 * DISK_LOOK_SECONDS)
            with pytest.raises(Unavailable, match="disk has become read-only") as refusal:
                store.enqueue(queue="q", kind="k", brief={})
            assert refusal.value.definite
            assert len(store.tasks().tasks) == 1
            assert not store.health().db_ok
        time.sleep(2 * DISK_LOOK_SECONDS)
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


def test_a_store_that_may_only_be_read(path: str) -> None:
    """Somebody who may read a store and not write it looks at everything; a verb that writes is refused."""
    files = [Path(path + end) for end in ("", "-wal", "-shm")]
    with tessera.open(path) as store:
        store.enqueue(queue="q", kind="k", brief={})
        for file in files:
            file.chmod(0o444)
        program = [*WITHOUT_ROOTS_RIGHT, sys.executable, "-c", ONLY_READS, path]
        said = subprocess.run(program, stdout=subprocess.PIPE, text=True, check=True).stdout
        for file in files:
            file.chmod(0o644)
    assert said.splitlines() == ["2 False True", "unavailable True"]


def test_a_limit_on_a_file(path: str) -> None:
    """What a file's limit keeps from being written is told as such, and has changed nothing."""
    unlimited = resource.getrlimit(resource.RLIMIT_FSIZE)
    with tessera.open(path) as store:
        resource.setrlimit(resource.RLIMIT_FSIZE, (os.stat(f"{path}-wal").st_size + 8192, unlimited[1]))
        try:
            with pytest.raises(Unavailable, match=r"ulimit -f") as refusal:
                store.enqueue(queue="q", kind="k", brief={"x": "y" * 100_000})
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, unlimited)
        assert refusal.value.definite
        assert store.counts(recount=True).queues["q"].ready == 1
