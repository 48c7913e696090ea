"""Power cuts: acknowledged writes survive, and every other write is either complete or absent."""

from __future__ import annotations

import asyncio
import os
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest

import tessera
from tessera.access.grants import OWNER
from tessera.api.operations import OPERATIONS
from tessera.core.errors import TesseraError
from tessera.core.runtime import real_runtime
from tessera.models import Raw
from tessera.queue.models import Claim, DefineQueue, Lease, Submit, TaskSpec
from tessera.storage.port import LoopWrites
from tessera.storage.sqlite import wal
from tessera.storage.sqlite.loop_engine import LoopEngine
from tessera.storage.sqlite.thread_engine import DirectEngine
from tests.support.long_runs import cases
from tests.support.raw_sql import open_sqlite
from tests.system.powercut.disk import DiskTrace

LONG = "TESSERA_LONG" in os.environ
CUTS = 2_000 if LONG else 30
GUARDED = {name: row.run() for name, row in OPERATIONS.items()}


def cut_everywhere(trace: DiskTrace, directory: Path) -> None:
    """Simulate power cuts around syncs and at random points, and check the store after each."""
    rng = random.Random(20261130)
    first = [entry.kind for entry in trace.entries].index("ack") + 1
    syncs = [position for at in trace.syncs() if at >= first for position in (at, at + 1)]
    positions = {rng.randrange(first, len(trace.entries)) for _ in range(CUTS // 2)}
    positions |= set(rng.sample(syncs, min(len(syncs), CUTS // 2)))
    checked = 0
    for number, cut in enumerate(sorted(positions)):
        cut_directory = directory / f"cut-{number}"
        cut_directory.mkdir()
        trace.write_files_at_cut(cut, cut_directory, rng)
        acknowledged = trace.acknowledged(cut)
        if acknowledged:
            check(str(cut_directory / "s.db"), acknowledged)
            checked += 1
    assert checked > len(positions) // 3, "too few cuts followed an acknowledgement"


def check(path: str, acknowledged: list[tuple[str, Any]]) -> None:
    """Assert that the store opens, is consistent and contains every acknowledged write."""
    connection = open_sqlite(path)
    assert connection.execute("pragma integrity_check").get == "ok"
    held = "select serial from leases except select serial from tasks where state = 1"
    free = "select serial from tasks where state = 1 except select serial from leases"
    assert connection.execute(f"{held} union all {free}").get is None
    events = dict(connection.execute("select type, count(*) from events group by type").fetchall())
    tasks, results = connection.execute(
        "select (select count(*) from tasks), (select count(*) from results)"
    ).get
    connection.close()
    assert (events.get(1, 0), events.get(4, 0)) == (tasks, results)
    with tessera.open(path) as store:
        assert store.counts(recount=True).agree
        tokens = {task.task_id: task.fencing_token for task in store.tasks(limit=1_000).tasks}
        for operation, response in acknowledged:
            if operation == "define_queue":
                assert response.name in store.counts().queues
            elif operation == "enqueue":
                assert response.task_id in tokens
            elif operation == "claim":
                assert tokens[response.task_id] >= response.fencing_token
            elif operation == "submit":
                stored = {result.idempotency_key: result.sha256 for result in store.results(response.task_id)}
                assert stored[response.idempotency_key] == response.sha256


def test_power_cut_with_threads(trace: DiskTrace, tmp_path: Path) -> None:
    """A power cut loses nothing that was acknowledged to eight threads using the library."""
    live = tmp_path / "live"
    live.mkdir()
    with tessera.open(str(live / "s.db")) as store:
        trace.acknowledge(("define_queue", store.define_queue("q")))

        def work(name: str) -> None:
            for number in range(6):
                task_id = store.enqueue(queue="q", kind="k", brief={"n": number, "x": "y" * 700})
                trace.acknowledge(("enqueue", store.task(task_id)))
                if (lease := store.claim("q", name)) is not None:
                    trace.acknowledge(("claim", lease))
                    key = f"{lease.task_id}:{lease.fencing_token}"
                    trace.acknowledge(("submit", store.submit(lease.task_id, lease.fencing_token, {}, key)))

        workers = [threading.Thread(target=work, args=(f"w{n}",)) for n in range(8)]
        for worker in workers:
            worker.start()
        for worker in workers:
            worker.join()
    apsw.set_default_vfs("unix")
    cut_everywhere(trace, tmp_path)


async def run_callers(path: str, trace: DiskTrace) -> None:
    """Run forty callers on the service's engine."""
    engine = LoopEngine(path, real_runtime(), asyncio.get_running_loop())
    await call_concurrently(engine, trace, 40)
    engine.close()


async def call_concurrently(engine: LoopEngine | LoopWrites, trace: DiskTrace, callers: int) -> None:
    """Run callers on an event loop, including operations that fail with an exception."""

    async def run_operation(operation: str, model: Any) -> Any:
        response = await engine.submit(GUARDED[operation], OWNER, model)
        trace.acknowledge((operation, response))
        return response

    async def call(name: str) -> None:
        for number in range(5):
            brief = Raw(b'{"x":"' + b"y" * 700 + b'"}')
            await run_operation("enqueue", TaskSpec(queue="q", kind="k", brief=brief, priority=number))
            lease = await engine.submit(GUARDED["claim"], OWNER, Claim(queue="q", worker=name))
            if isinstance(lease, Lease):
                trace.acknowledge(("claim", lease))
                key = f"{lease.task_id}:{lease.fencing_token}"
                done = Submit(
                    task_id=lease.task_id,
                    fencing_token=lease.fencing_token,
                    idempotency_key=key,
                    ok=number != 3,
                )
                await run_operation("submit", done)
            if number == 2:
                with pytest.raises(TesseraError):
                    await engine.submit(buggy_operation)

    await run_operation("define_queue", DefineQueue(name="q", backoff_base_seconds=0))
    await asyncio.gather(*(call(f"w{n}") for n in range(callers)))


def buggy_operation(tx: Any, runtime: Any) -> None:
    """Simulate a buggy operation that writes and then raises inside a shared transaction."""
    tx.write("set_meta", name="broken", value=1)
    raise ZeroDivisionError


@pytest.mark.costly
@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")
@cases(
    "pages, spot_sync_us",
    pytest.param(40, 10**9, id="WAL restarted, synced by the loop"),
    pytest.param(10_000, -1, id="WAL truncated, synced by a thread"),
    pytest.param(40, -1, id="WAL restarted, synced by a thread"),
    pytest.param(10_000, 10**9, id="WAL truncated, synced by the loop"),
    always=2,
)
def test_power_cut_with_event_loop(
    trace: DiskTrace, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, pages: int, spot_sync_us: int
) -> None:
    """A power cut loses nothing acknowledged in group commits while checkpoints run concurrently."""
    monkeypatch.setattr("tessera.storage.sqlite.loop_engine.SPOT_SYNC_US_MAX", spot_sync_us)
    monkeypatch.setattr("tessera.storage.sqlite.wal.RESTART_PAGES", pages)
    monkeypatch.setattr("tessera.storage.sqlite.wal.CHECKPOINT_BYTES", 1 << 16)
    monkeypatch.setattr("tessera.storage.sqlite.wal.CHECKPOINT_SECONDS", 0.01)
    monkeypatch.setattr("tessera.storage.sqlite.wal.WAL_BYTES_LARGE", 1 << 18)
    live = tmp_path / "live"
    live.mkdir()
    asyncio.run(run_callers(str(live / "s.db"), trace))
    apsw.set_default_vfs("unix")
    cut_everywhere(trace, tmp_path)


@pytest.mark.costly
def test_power_cut_on_a_workers_loop(
    trace: DiskTrace, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A power cut loses nothing acknowledged to a loop that shares the library's writer."""
    monkeypatch.setattr("tessera.storage.sqlite.wal.CHECKPOINT_COMMITS", 8)
    live = tmp_path / "live"
    live.mkdir()

    async def main() -> None:
        with (
            ThreadPoolExecutor() as threads,
            closing(DirectEngine(str(live / "s.db"), real_runtime())) as engine,
        ):
            await call_concurrently(engine.on_loop(asyncio.get_running_loop(), threads), trace, 4)

    asyncio.run(main())
    apsw.set_default_vfs("unix")
    cut_everywhere(trace, tmp_path)


def test_check_detects_missing_sync(
    trace: DiskTrace, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The check itself works: it fails if the write-ahead log is never synced."""
    monkeypatch.setattr(wal, "fdatasync", lambda handle: None)
    live = tmp_path / "live"
    live.mkdir()
    with tessera.open(str(live / "s.db")) as store:
        trace.acknowledge(("define_queue", store.define_queue("q")))
        for _ in range(20):
            trace.acknowledge(("enqueue", store.task(store.enqueue(queue="q", kind="k", brief={}))))
    apsw.set_default_vfs("unix")

    with pytest.raises((AssertionError, TesseraError, apsw.Error)):
        cut_everywhere(trace, tmp_path)
