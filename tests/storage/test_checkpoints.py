"""Tests that the service keeps the write-ahead log (WAL) short."""

from __future__ import annotations

import asyncio
import errno
import time
from pathlib import Path
from queue import SimpleQueue
from unittest.mock import Mock

import pytest

import tessera
from tessera.access.grants import OWNER
from tessera.core.runtime import real_runtime
from tessera.queue import queries
from tessera.queue.enqueue import enqueue
from tessera.queue.models import AskCounts
from tessera.storage.sqlite import wal
from tessera.storage.sqlite.loop_engine import LoopEngine
from tessera.storage.sqlite.wal import Checkpointer
from tests.storage.loop_scenarios import SPEC, run_scenario
from tests.support.raw_sql import open_sqlite

pytestmark = pytest.mark.costly


def test_a_long_wal_restarts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Under continuous writes, the WAL restarts and stops growing."""
    monkeypatch.setattr("tessera.storage.sqlite.wal.RESTART_PAGES", 100)
    monkeypatch.setattr("tessera.storage.sqlite.wal.CHECKPOINT_BYTES", 1 << 16)
    monkeypatch.setattr("tessera.storage.sqlite.wal.CHECKPOINT_SECONDS", 0.01)
    monkeypatch.setattr(wal, "fdatasync", lambda _: time.sleep(0.001))  # independent of the real disk's speed
    log = tmp_path / "s.db-wal"

    async def scenario(engine: LoopEngine) -> None:
        async def write() -> None:
            for _ in range(800):
                await engine.submit(enqueue, OWNER, SPEC)
                pages.append(log.stat().st_size >> 12)

        await asyncio.gather(*(write() for _ in range(4)))
        assert max(pages) < 1_500  # out of 8,000 written
        assert pages == sorted(pages)

    pages: list[int] = []
    run_scenario(tmp_path, real_runtime(), scenario)


def test_a_failed_database_sync_ends_the_process(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After a failed database sync, the process exits before the WAL can restart."""
    ended: SimpleQueue[str] = SimpleQueue()
    monkeypatch.setattr(wal, "exit_process", ended.put)
    monkeypatch.setattr(wal, "disk_writes", Mock(fdatasync=Mock(side_effect=OSError(errno.EIO, "lost"))))
    monkeypatch.setattr(wal, "RESTART_PAGES", 1)
    monkeypatch.setattr(wal, "CHECKPOINT_BYTES", 1)

    async def scenario(engine: LoopEngine) -> None:
        await engine.submit(enqueue, OWNER, SPEC)
        assert "could not sync" in ended.get(timeout=120)

    run_scenario(tmp_path, real_runtime(), scenario)


def test_the_wal_stays_short_under_readers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The WAL is truncated after a long reader finishes, even while short queries continue."""
    monkeypatch.setattr("tessera.storage.sqlite.wal.WAL_BYTES_LARGE", 1 << 20)
    monkeypatch.setattr("tessera.storage.sqlite.wal.CHECKPOINT_BYTES", 1 << 18)
    monkeypatch.setattr("tessera.storage.sqlite.wal.CHECKPOINT_SECONDS", 0.02)
    log = tmp_path / "s.db-wal"

    async def scenario(engine: LoopEngine) -> None:
        reader = open_sqlite(tmp_path / "s.db")
        reader.execute("begin").fetchall()
        reader.execute("select count(*) from tasks").fetchall()
        while log.stat().st_size < 6 << 20:
            await asyncio.gather(*(engine.submit(enqueue, OWNER, SPEC) for _ in range(200)))
        reader.execute("rollback")
        for _ in range(3_000):
            await engine.submit(enqueue, OWNER, SPEC)
            await engine.read(queries.counts, OWNER, AskCounts())
            if log.stat().st_size < 2 << 20:
                break
        assert log.stat().st_size < 2 << 20

    run_scenario(tmp_path, real_runtime(), scenario)


def test_wal_restarts_back_off(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The checkpointer backs off exponentially while a reader at the WAL's end prevents a restart."""
    monkeypatch.setattr("tessera.storage.sqlite.wal.CHECKPOINT_BYTES", 1)
    monkeypatch.setattr("tessera.storage.sqlite.wal.CHECKPOINT_SECONDS", 3_600)
    monkeypatch.setattr("tessera.storage.sqlite.wal.WAL_BYTES_LARGE", 1)
    tries = list[int]()
    start_again = Checkpointer._restart_wal

    def note(checkpointer: Checkpointer, mode: int, wait_ms: int) -> None:
        tries.append(mode)
        start_again(checkpointer, mode, 1)

    monkeypatch.setattr(Checkpointer, "_restart_wal", note)
    with tessera.open(str(tmp_path / "s.db")) as store:
        store.define_queue("q")
        reader = open_sqlite(tmp_path / "s.db")
        reader.execute("begin").fetchall()
        reader.execute("select count(*) from tasks").fetchall()
        checkpointer = Checkpointer(str(tmp_path / "s.db"))
        seen = []
        for _ in range(70):
            checkpointer._checkpoint(2)
            seen.append(len(tries))
        assert [seen.index(number) for number in range(1, 8)] == [0, 2, 5, 10, 19, 36, 53]
        reader.close()
        for _ in range(20):
            checkpointer._checkpoint(2)
        assert len(tries) == 7 + 20
        checkpointer.close()


def test_a_long_reader_is_not_waited_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """While a reader holds an old snapshot, no restart is attempted, so writers are not blocked."""
    monkeypatch.setattr(wal, "LAG_PAGES_MAX", 50)
    monkeypatch.setattr(wal, "RESTART_PAGES", 100)
    monkeypatch.setattr(wal, "WAL_BYTES_LARGE", 1 << 20)
    monkeypatch.setattr(wal, "CHECKPOINT_BYTES", 1 << 16)
    # The test runs the rounds. One that the thread began before the reader lagged could end at any time.
    monkeypatch.setattr(wal, "CHECKPOINT_SECONDS", 3_600)
    restart = Mock()
    monkeypatch.setattr(Checkpointer, "_restart_wal", restart)
    sizes = (1 << 16, 1 << 20)  # for a restart, and for a truncation

    async def scenario(engine: LoopEngine) -> None:
        reader = open_sqlite(tmp_path / "s.db")
        reader.execute("begin").fetchall()
        reader.execute("select count(*) from tasks").fetchall()
        for _ in range(200):
            await engine.submit(enqueue, OWNER, SPEC)
        for size in sizes:
            engine._checkpointer._checkpoint(size)
        restart.assert_not_called()
        reader.close()
        for size in sizes:
            engine._checkpointer._checkpoint(size)
        assert restart.call_count == len(sizes)

    run_scenario(tmp_path, real_runtime(), scenario)
