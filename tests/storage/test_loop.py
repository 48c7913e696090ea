"""Tests for group commit, durability and fairness in the SQLite event-loop engine."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.access.grants import OWNER
from tessera.api.operations import OPERATIONS
from tessera.core.errors import TesseraError, Unavailable
from tessera.core.runtime import real_runtime
from tessera.models import Raw
from tessera.queue import queries
from tessera.queue.claim import claim
from tessera.queue.define_queue import define_queue
from tessera.queue.enqueue import enqueue
from tessera.queue.models import AskCounts, Claim, DefineQueue, TaskSpec
from tessera.storage.port import CommitSummary
from tessera.storage.sqlite import wal
from tessera.storage.sqlite.loop_engine import (
    CLAIMS_PER_TURN_MAX,
    GATHER_VERBS_MAX,
    SPLIT_VERBS_MIN,
    LoopEngine,
)
from tessera.testing import World
from tests.storage.loop_scenarios import SPEC, commits, run_scenario, slow_disk
from tests.support.raw_sql import open_sqlite


def test_turns_share_a_commit(tmp_path: Path, world: World) -> None:
    """On a fast disk, turns share a transaction up to a size limit. No result precedes its sync."""

    async def scenario(engine: LoopEngine) -> None:
        before = commits(world)
        seen = []
        for _ in range(GATHER_VERBS_MAX // 2):
            assert (commits(world), seen) == (before, [])
            for _ in range(2):
                engine.call(lambda _: seen.append(world.reached[-1]), enqueue, OWNER, SPEC)
            await asyncio.sleep(0)
        assert (commits(world), seen) == (before + 1, ["commit.synced"] * GATHER_VERBS_MAX)

    run_scenario(tmp_path, world.runtime(), scenario)


def test_operations_of_a_turn_share_a_commit(
    tmp_path: Path, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a slow disk, a turn of 100 operations is split into two commits, and a small turn takes one."""
    slow_disk(monkeypatch)

    async def scenario(engine: LoopEngine) -> None:
        before = commits(world)
        syncs = world.reached.count("commit.synced")
        ran = threading.Event()  # a real sync could finish before the second half runs
        monkeypatch.setattr(wal, "fdatasync", lambda _: ran.wait(120))
        pending = asyncio.gather(*(engine.submit(enqueue, OWNER, SPEC) for _ in range(100)))
        while world.reached.count("enqueue.written") < 100:
            await asyncio.sleep(0)
        ran.set()
        results = await pending
        assert len({result.task_id for result in results}) == 100
        assert commits(world) == before + 2
        assert world.reached.count("commit.synced") == syncs + 2
        await asyncio.gather(*(engine.submit(enqueue, OWNER, SPEC) for _ in range(SPLIT_VERBS_MIN - 1)))
        assert commits(world) == before + 3
        assert world.reached.count("commit.synced") == syncs + 3

    run_scenario(tmp_path, world.runtime(), scenario)


def test_claims_go_last(tmp_path: Path, world: World) -> None:
    """Other operations run and return before claims, and each turn runs only a few claims."""
    run = OPERATIONS["claim"].run()

    async def scenario(engine: LoopEngine) -> list[str]:
        await asyncio.gather(*(engine.submit(enqueue, OWNER, SPEC) for _ in range(100)))
        order: list[str] = []

        def ask(name: str, *operation: Any) -> asyncio.Future[Any]:
            future = engine.submit(*operation)
            future.add_done_callback(lambda _: order.append(name))
            return future

        requests = [ask("claim", run, OWNER, Claim(queue="q", worker="w")) for _ in range(100)]
        requests.append(ask("early", enqueue, OWNER, SPEC))
        await asyncio.sleep(0)  # one turn
        requests.append(ask("late", enqueue, OWNER, SPEC))
        leases = await asyncio.gather(*requests)
        assert len({lease.task_id for lease in leases[:100]}) == 100
        return order

    order = run_scenario(tmp_path, world.runtime(), scenario)

    assert order[0] == "early"
    assert order.index("late") < 1 + 3 * CLAIMS_PER_TURN_MAX


def test_no_result_before_the_sync(tmp_path: Path, world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """During a sync, more operations run but none returns, including a query that saw their writes."""
    slow_disk(monkeypatch)
    disk = threading.Event()
    real = wal.fdatasync
    entered = threading.Event()

    def slow(fd: int) -> None:
        entered.set()
        disk.wait(120)
        real(fd)

    async def scenario(engine: LoopEngine) -> None:
        monkeypatch.setattr(wal, "fdatasync", slow)
        first = [engine.submit(enqueue, OWNER, SPEC) for _ in range(2)]
        await asyncio.to_thread(entered.wait, 10)
        second = engine.submit(enqueue, OWNER, SPEC)
        query = engine.read(queries.counts, OWNER, AskCounts())
        done, _ = await asyncio.wait([*first, second, query], timeout=0.2)
        assert not done
        disk.set()
        await asyncio.gather(*first, second)
        assert (await query).queues["q"].ready in (2, 3)

    run_scenario(tmp_path, world.runtime(), scenario)


def test_a_failed_sync_ends_the_process(tmp_path: Path) -> None:
    """After a failed sync, the process exits without returning a result."""
    code = f"""
import asyncio, tessera
from tessera.storage.sqlite import wal
from tessera.storage.sqlite.loop_engine import SPLIT_VERBS_MIN, LoopEngine
from tessera.core.runtime import real_runtime
from tessera.models import DefineQueue
from tessera.access.grants import OWNER
from tessera.queue.define_queue import define_queue
def fails(fd): raise OSError(5, "input/output error")
async def main():
    engine = LoopEngine({str(tmp_path / "s.db")!r}, real_runtime(), asyncio.get_running_loop())
    wal.fdatasync = fails
    await engine.submit(define_queue, OWNER, DefineQueue(name="q"))
    print("answered")
asyncio.run(main())
"""
    ended = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)

    assert (ended.returncode, ended.stdout) == (wal.SYNC_FAILED, "")
    assert "could not sync" in ended.stderr


@pytest.mark.parametrize(
    ("end", "how"),
    [
        ("", "replace(path + '-wal', file)"),
        ("-wal", "unlink(file)"),
        ("-shm", "unlink(file)"),
        ("", "rename(folder, folder + '-aside'); open(folder, 'w').close()"),
    ],
)
def test_removing_a_store_file_ends_the_process(tmp_path: Path, end: str, how: str) -> None:
    """The service exits if its database, -wal or -shm file is removed or replaced."""
    code = f"""
import asyncio, os
from tessera.storage.sqlite.loop_engine import LoopEngine
from tessera.core.runtime import real_runtime
async def main():
    folder = {str(tmp_path / "folder")!r}
    os.mkdir(folder)
    path = folder + "/s.db"
    engine = LoopEngine(path, real_runtime(), asyncio.get_running_loop())
    file = path + {end!r}
    os.{how}
    await asyncio.sleep(20)
asyncio.run(main())
"""
    ended = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)

    assert ended.returncode == wal.SYNC_FAILED
    assert "was removed or replaced" in ended.stderr


def broken(tx: Any, runtime: Any) -> None:
    """Write and then fail, like an operation with a bug."""
    tx.write("set_meta", name="reaper_last_run", value=1)
    raise ZeroDivisionError


def test_a_failing_operation_does_not_affect_its_batch(
    tmp_path: Path, world: World, caplog: pytest.LogCaptureFixture
) -> None:
    """A failing operation is rolled back without affecting the rest of its batch."""

    async def scenario(engine: LoopEngine) -> list[Any]:
        futures = [
            engine.submit(enqueue, OWNER, SPEC),
            engine.submit(broken),
            engine.submit(enqueue, OWNER, SPEC),
        ]
        outcomes = await asyncio.gather(*futures, return_exceptions=True)
        assert (await engine.read(queries.counts, OWNER, AskCounts())).queues["q"].ready == 2
        assert await engine.read(lambda tx, runtime: tx.one("reaper_last_run")) is None
        return outcomes

    first, bad, second = run_scenario(tmp_path, world.runtime(), scenario)

    assert first.task_id != second.task_id
    assert type(bad) is TesseraError
    assert "operation broken failed" in caplog.text


def test_notifications_survive_a_failure_in_the_batch(tmp_path: Path, world: World) -> None:
    """A failing operation does not suppress the notifications of others in its batch."""

    def broken(tx: Any, runtime: Any) -> None:
        raise ZeroDivisionError

    async def scenario(engine: LoopEngine) -> None:
        seen: list[CommitSummary] = []
        engine.watch(seen.append)
        outcomes = await asyncio.gather(
            engine.submit(enqueue, OWNER, SPEC), engine.submit(broken), return_exceptions=True
        )
        assert [isinstance(item, TesseraError) for item in outcomes] == [False, True]
        assert [item.ready for item in seen] == [{"q"}]

    run_scenario(tmp_path, world.runtime(), scenario)


@pytest.mark.costly
def test_a_large_due_backlog_is_spread_over_turns(tmp_path: Path, world: World) -> None:
    """2,000 tasks that become due together are processed over several turns, without blocking others."""

    async def scenario(engine: LoopEngine) -> None:
        delayed = TaskSpec(queue="q", kind="k", brief=Raw(b"{}"), delay_seconds=5)
        await asyncio.gather(*(engine.submit(enqueue, OWNER, delayed) for _ in range(2_000)))
        await engine.submit(define_queue, OWNER, DefineQueue(name="other"))
        world.pass_seconds(5)
        claimed = engine.submit(claim, OWNER, Claim(queue="q", worker="w"))
        await engine.submit(define_queue, OWNER, DefineQueue(name="third"))
        assert not claimed.done()
        assert (await claimed).fencing_token == 1

    run_scenario(tmp_path, world.runtime(), scenario)


def test_operations_queue_while_another_process_holds_the_lock(tmp_path: Path, world: World) -> None:
    """While another process holds the write lock, operations queue in order and the loop keeps running."""

    async def scenario(engine: LoopEngine) -> list[str]:
        holder = open_sqlite(tmp_path / "s.db")
        holder.execute("begin immediate")
        order: list[str] = []
        specs = [TaskSpec(queue="q", kind="k", brief=Raw(b"{}"), task_id=f"t{n}") for n in range(5)]
        requests = [engine.submit(enqueue, OWNER, spec) for spec in specs]
        for request in requests:
            request.add_done_callback(lambda done: order.append(done.result().task_id))
        turns = 0
        for _ in range(20):
            await asyncio.sleep(0.001)
            turns += 1
        assert order == []
        assert turns == 20
        holder.execute("rollback")
        await asyncio.gather(*requests)
        return order

    assert run_scenario(tmp_path, world.runtime(), scenario) == [f"t{n}" for n in range(5)]


def test_a_long_held_lock_times_out(tmp_path: Path, world: World) -> None:
    """Queued operations fail with a definite `unavailable` if the write lock is held too long."""

    async def scenario(engine: LoopEngine) -> None:
        holder = open_sqlite(tmp_path / "s.db")
        holder.execute("begin immediate")
        request = engine.submit(enqueue, OWNER, SPEC)
        await asyncio.sleep(0.01)  # long enough to find the lock taken
        world.pass_seconds(6)
        with pytest.raises(Unavailable) as raised:
            await request
        assert raised.value.definite
        holder.execute("rollback")
        await engine.submit(enqueue, OWNER, SPEC)

    run_scenario(tmp_path, world.runtime(), scenario)


def test_cached_data_is_never_stale_after_an_external_write(tmp_path: Path) -> None:
    """An operation sees another connection's writes, even if an earlier one cached the old data."""

    async def scenario(engine: LoopEngine) -> None:
        await engine.submit(enqueue, OWNER, SPEC)
        await engine.submit(enqueue, OWNER, SPEC)
        first = await engine.submit(claim, OWNER, Claim(queue="q", worker="w"))
        with tessera.open(str(tmp_path / "s.db")) as other:
            other.define_queue("q", heartbeat_seconds=7)
        second = await engine.submit(claim, OWNER, Claim(queue="q", worker="w"))
        assert (first.heartbeat_seconds, second.heartbeat_seconds) == (60, 7)

    run_scenario(tmp_path, real_runtime(), scenario)


def test_closing_finishes_queued_operations(tmp_path: Path, world: World) -> None:
    """Closing finishes the queued operations and rejects later ones."""

    async def main() -> tuple[Any, Any]:
        engine = LoopEngine(str(tmp_path / "s.db"), world.runtime(), asyncio.get_running_loop())
        pending = engine.submit(define_queue, OWNER, DefineQueue(name="q"))
        engine.close()
        engine.close()
        late = engine.submit(define_queue, OWNER, DefineQueue(name="r"))
        return await asyncio.gather(pending, late, return_exceptions=True)

    pending, late = asyncio.run(main())

    assert pending.name == "q"
    assert isinstance(late, Unavailable)
    with tessera.open(str(tmp_path / "s.db"), runtime=world.runtime()) as store:
        assert [queue.name for queue in store.queues()] == ["q"]
