"""Operational faults: shared database files, migrations, backups, restores and cancelled calls."""

from __future__ import annotations

import asyncio
import random
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.access.grants import OWNER
from tessera.api.operations import OPERATIONS
from tessera.core.errors import StaleLease, TesseraError, Unavailable
from tessera.core.runtime import real_runtime
from tessera.models import Raw
from tessera.queue.models import AskCounts, Claim, DefineQueue, Submit, TaskSpec
from tessera.storage.sqlite.loop_engine import LoopEngine
from tessera.storage.sqlite.migrate import migrations
from tessera.testing import World, die_at
from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.system.cases.processes import DRAIN, run_to_success, start_python
from tests.system.cases.races import rounds
from tests.system.crash import upgrade

pytestmark = pytest.mark.costly


GUARDED = {name: row.run() for name, row in OPERATIONS.items()}


def test_o01_no_lock_errors_under_contention(harness: StoreHarness) -> None:
    """O01: no call fails while eight processes claim and submit on one file and readers page through
    events.
    """
    tasks = [harness.enqueue() for _ in rounds(160, 4_000)]
    processes = [start_python(DRAIN, str(harness.path), f"p{n}") for n in range(8)]
    stop = threading.Event()
    failed = []

    def page() -> None:
        after = 0
        while not stop.is_set():
            try:
                events = harness.store.events(after, 50)
            except TesseraError as error:
                failed.append(error)
                return
            after = events[-1].seq if events else 0

    readers = [threading.Thread(target=page) for _ in range(2)]
    for reader in readers:
        reader.start()
    run_to_success(processes)
    stop.set()
    for reader in readers:
        reader.join()

    assert failed == []
    assert harness.store.counts().queues["q"].done == len(tasks)
    assert harness.store.verify().findings == []


def test_o01_persistent_lock_raises_unavailable(
    harness: StoreHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """O01: a write that times out on the database lock raises a definite `Unavailable` and changes
    nothing.
    """
    lease = harness.leased()
    holder = open_sqlite(harness.path)
    holder.execute("begin immediate")
    harness.store._transport._engine._writer.connection.set_busy_timeout(50)
    with pytest.raises(Unavailable, match="lock") as raised:
        harness.store.submit(lease.task_id, lease.fencing_token, 1, "key")
    holder.execute("rollback")

    assert raised.value.definite
    assert harness.store.results(lease.task_id) == []
    assert not harness.store.submit(lease.task_id, lease.fencing_token, 1, "key").replayed


@pytest.mark.parametrize("number", rounds(3, 50))
def test_o02_store_is_created_once(tmp_path: Path, number: int) -> None:
    """O02: six processes that start concurrently in an empty directory create one store, in WAL mode."""
    path = str(tmp_path / "s.db")
    code = "import sys, tessera; sys.stdin.readline(); tessera.open(sys.argv[1]).close()"
    run_to_success([start_python(code, path) for _ in range(6)])

    connection = open_sqlite(path)
    assert connection.execute("pragma journal_mode").get == "wal"
    assert [row[0] for row in connection.execute("select version from migrations")] == [
        version for version, *_ in migrations()
    ]
    assert connection.execute("select count(*) from meta where name = 'store_id'").get == 1


def test_o03_migration_is_applied_once(tmp_path: Path) -> None:
    """O03: after a crash during a migration, concurrent processes finish it and apply each step once.

    The data is intact, and the older version rejects the upgraded store with a clear error.
    """
    path = str(tmp_path / "s.db")
    directory = tmp_path / "migrations"
    with tessera.open(path) as store:
        store.define_queue("q")
        store.enqueue(queue="q", kind="k", brief={"kept": True}, task_id="t")
    directory.mkdir()
    for version, name, text in [
        *migrations(),
        (len(migrations()) + 1, "colour", "alter table queues add column colour text;"),
        (len(migrations()) + 2, "shapes", "create table shapes (name text) strict;"),
    ]:
        (directory / f"{version:04d}_{name}.sql").write_text(text, encoding="utf-8")
    command = [sys.executable, upgrade.__file__, path, str(directory)]
    die_at("migrate.written:2", command)
    processes = [subprocess.Popen(command) for _ in range(6)]

    assert [process.wait(60) for process in processes] == [0] * 6
    connection = open_sqlite(path)
    columns = [row[1] for row in connection.execute("pragma table_info(queues)")]
    assert columns.count("colour") == 1
    assert connection.execute("select brief from briefs").fetchall() == [('{"kept":true}',)]
    assert connection.execute("pragma integrity_check").get == "ok"
    with pytest.raises(Unavailable, match="newer Tessera"):
        tessera.open(path)


def test_o04_backup_includes_write_ahead_log(harness: StoreHarness, tmp_path: Path) -> None:
    """O04: a backup taken during claims has every committed task, even those only in the write-ahead log.

    The backup passes verification, and its counts match its tasks.
    """
    harness.store._transport._engine._writer.connection.execute("pragma wal_autocheckpoint = 0")
    tasks = {harness.enqueue() for _ in range(100)}
    processes = [start_python(DRAIN, str(harness.path), f"p{n}") for n in range(2)]
    for process in processes:
        process.stdin.write("go\n")
        process.stdin.flush()
    file = harness.store.backup(tmp_path / "copy.db").file
    run_to_success(processes)

    with tessera.open(file, runtime=World().runtime()) as copy:
        assert {task.task_id for task in copy.tasks(limit=1_000).tasks} == tasks
        assert copy.counts(recount=True).agree
        assert copy.verify().findings == []


def test_o05_a_bad_backup_touches_nothing(harness: StoreHarness, tmp_path: Path) -> None:
    """O05: a truncated or modified backup is rejected before the store is changed."""
    for _ in range(50):
        harness.enqueue(brief={"x": "y" * 2_000})
    cut, changed = (Path(harness.store.backup(tmp_path / name).file) for name in ("cut.db", "changed.db"))
    cut.write_bytes(cut.read_bytes()[:40_960])
    changed.write_bytes(changed.read_bytes().replace(b"y" * 100, b"y" * 99 + b"z"))
    before = harness.store.events(limit=10_000)
    harness.store.close()
    for bad in (cut, changed):
        with pytest.raises(Unavailable):
            tessera.restore(bad, str(harness.path), force=True)

    assert harness.reopened().events(limit=10_000) == before


def test_o06_a_restore_revives_no_token(harness: StoreHarness, tmp_path: Path) -> None:
    """O06: a restore rejects a store in use, ignores a leftover write-ahead log and invalidates old
    tokens.
    """
    task_id = harness.enqueue()
    backed_up = harness.store.backup(tmp_path / "b.db").file
    holder = harness.claim()
    with pytest.raises(Unavailable, match="in use"):
        tessera.restore(backed_up, str(harness.path), force=True)
    log = Path(f"{harness.path}-wal").read_bytes()
    harness.store.close()
    harness.path.unlink()
    Path(f"{harness.path}-wal").write_bytes(log)
    restored = tessera.restore(backed_up, str(harness.path), runtime=harness.world.runtime())
    store = harness.reopened()
    again = store.claim("q", "w")

    assert again.task_id == task_id
    assert again.fencing_token > restored.epoch.epoch > holder.fencing_token
    with pytest.raises(StaleLease):
        store.submit(task_id, holder.fencing_token, "old", "old")
    assert store.verify().findings == []


def test_o08_cancelled_calls_are_atomic(tmp_path: Path) -> None:
    """O08: calls cancelled at random moments take effect completely or not at all, and block no other
    call.
    """
    rng = random.Random(20261130)

    async def run_callers() -> Any:
        engine = LoopEngine(str(tmp_path / "s.db"), real_runtime(), asyncio.get_running_loop())
        try:
            await engine.submit(GUARDED["define_queue"], OWNER, DefineQueue(name="q"))

            async def work(number: int) -> None:
                spec = TaskSpec(queue="q", kind="k", brief=Raw(b"{}"))
                await engine.submit(GUARDED["enqueue"], OWNER, spec)
                lease = await engine.submit(GUARDED["claim"], OWNER, Claim(queue="q", worker="w"))
                if hasattr(lease, "task_id"):
                    held = {"task_id": lease.task_id, "fencing_token": lease.fencing_token}
                    request = Submit(**held, output=Raw(b"1"), idempotency_key=f"k{number}")
                    await engine.submit(GUARDED["submit"], OWNER, request)

            for number in rounds(150, 1_000):
                caller = asyncio.ensure_future(work(number))
                for _ in range(rng.randrange(12)):
                    await asyncio.sleep(0)
                caller.cancel()
                await asyncio.gather(caller, return_exceptions=True)
            return await engine.read(GUARDED["counts"], OWNER, AskCounts(recount=True))
        finally:
            engine.close()

    counts = asyncio.run(run_callers())
    assert counts.agree
    with tessera.open(str(tmp_path / "s.db")) as store:
        assert store.verify().findings == []
