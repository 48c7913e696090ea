"""Tests for a worker's access to a file or database from an event loop that the application owns."""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.client import AsyncTessera
from tessera.core.errors import StaleLease, Unauthorized, Unavailable
from tessera.library import Tessera
from tessera.queue.models import Empty, Lease
from tessera.storage.sqlite import wal
from tessera.testing import World
from tessera.worker import Context, Worker
from tessera.worker.store_access import LoopTransport, async_view
from tests.storage.forked import Child
from tests.support.raw_sql import open_sqlite

TASK = {"queue": "q", "kind": "k", "brief": {}}
TIMEOUT_SECONDS = 120


@pytest.fixture
def path(tmp_path: Path) -> str:
    return str(tmp_path / "store.db")


@pytest.fixture
def store(path: str, world: World) -> Iterator[Tessera]:
    with tessera.open(path, runtime=world.runtime()) as store:
        store.define_queue("q")
        yield store


@asynccontextmanager
async def viewed(store: Tessera) -> AsyncIterator[AsyncTessera]:
    async with async_view(store)[0] as view, asyncio.timeout(TIMEOUT_SECONDS):
        yield view


async def is_pending(future: asyncio.Future[Any]) -> bool:
    """Return True if the future is still unresolved after many iterations of the loop."""
    for _ in range(50):
        await asyncio.sleep(0)
    return not future.done()


def test_concurrent_writes_share_one_sync_and_fail_independently(
    store: Tessera, monkeypatch: pytest.MonkeyPatch
) -> None:
    store.enqueue_batch([TASK] * 64)
    leases = store.claim_batch("q", "w", limit=64)
    syncs: list[int] = []
    monkeypatch.setattr(wal, "fdatasync", syncs.append)
    switch_seconds = sys.getswitchinterval()

    async def main() -> list[Any]:
        async with viewed(store) as view:
            stale = view.release(leases[0].task_id, leases[0].fencing_token + 1)
            valid = [view.release(lease.task_id, lease.fencing_token) for lease in leases]
            return await asyncio.gather(stale, *valid, return_exceptions=True)

    stale, *_ = asyncio.run(main())
    assert isinstance(stale, StaleLease)
    assert len(syncs) == 1
    assert store.counts().queues["q"].ready == 64
    assert sys.getswitchinterval() == switch_seconds


def test_a_response_waits_for_a_stalled_disk_but_the_loop_does_not(
    store: Tessera, monkeypatch: pytest.MonkeyPatch
) -> None:
    stalled = threading.Event()
    resumed = threading.Event()

    def stall(_file: int) -> None:
        stalled.set()
        assert resumed.wait(TIMEOUT_SECONDS)

    async def main() -> None:
        async with viewed(store) as view:
            await view.enqueue(TASK)
            monkeypatch.setattr(wal, "fdatasync", stall)
            write = asyncio.ensure_future(view.enqueue(TASK))
            assert await asyncio.to_thread(stalled.wait, TIMEOUT_SECONDS)
            assert await is_pending(write)
            resumed.set()
            await write

    asyncio.run(main())


def test_checkpoints_run_but_not_on_the_loop(store: Tessera, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tessera.storage.sqlite.wal.CHECKPOINT_COMMITS", 3)
    threads = []
    monkeypatch.setattr(
        "tessera.storage.sqlite.lasting_locks.CheckpointLock.take",
        lambda lock: threads.append(threading.current_thread()) or lock._mutex.acquire(),
    )

    async def main() -> None:
        async with viewed(store) as view:
            for _ in range(10):
                await view.enqueue(TASK)

    asyncio.run(main())
    assert len(threads) >= 2
    assert threading.current_thread() not in threads


def test_writes_wait_in_order_for_another_writer_while_the_loop_runs(store: Tessera, path: str) -> None:
    async def main() -> None:
        async with viewed(store) as view:
            with closing(open_sqlite(path)) as other:
                other.execute("begin immediate")
                first = asyncio.ensure_future(view.enqueue(TASK))
                assert await is_pending(first)
                cancelled = asyncio.ensure_future(view.enqueue(TASK))
                claim = asyncio.ensure_future(view.claim("q", "w"))
                assert await is_pending(claim)
                cancelled.cancel()
                other.execute("rollback")
                assert (await claim).task_id == await first

    asyncio.run(main())
    assert len(store.tasks("q").tasks) == 1


def test_async_handlers_can_block_on_the_store_and_fork(store: Tessera, path: str) -> None:
    """Other slots are writing meanwhile, but a handler never finds their transaction open."""
    store.define_queue("other")
    store.enqueue_batch([TASK] * 24)
    worker = Worker("q", store, parallel=8, poll_seconds=0.01)
    handled = []

    def enqueue_in_child(_pause: object) -> str:
        with tessera.open(path) as reopened:
            reopened.enqueue(TASK | {"queue": "other"})
        return "enqueued"

    @worker.handles()
    async def handle(lease: Lease, context: Context) -> str:
        handled.append(lease)
        forks = len(handled) == 12
        for _ in range(len(handled) % 5):
            await asyncio.sleep(0)
        context.store.enqueue(TASK | {"queue": "other"})
        if forks:
            assert Child(enqueue_in_child).output() == "enqueued"
        return "done"

    worker.run(drain=True)
    counts = store.counts(recount=True)
    assert (len(handled), counts.queues["other"].ready, counts.agree) == (24, 25, True)


def test_more_overdue_work_than_one_transaction_holds(
    store: Tessera, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tessera.storage.sqlite.writer.OVERDUE_ROUNDS_MAX", 1)
    store.enqueue(TASK | {"delay_seconds": 10})
    world.pass_seconds(11)

    async def main() -> Lease | None:
        async with viewed(store) as view:
            return await view.claim("q", "w")

    assert asyncio.run(main()) is not None


def test_a_revoked_key_removed_files_and_a_closed_store_reject_writes(
    store: Tessera, path: str, world: World
) -> None:
    issued = store.issue_key(queues=["q"])

    async def main() -> None:
        async with viewed(store.as_key(issued.key)) as restricted, viewed(store) as view:
            assert await restricted.claim("q", "w") is None
            store.revoke_key(issued.grant.key_id)
            with pytest.raises(Unauthorized):
                await restricted.claim("q", "w")
            os.remove(f"{path}-wal")
            world.pass_seconds(2)
            with pytest.raises(Unavailable, match="removed or replaced"):
                await view.claim("q", "w")
            store.close()
            with pytest.raises(Unavailable, match="closed"):
                await view.claim("q", "w")

    asyncio.run(main())


def check_wake_up(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that an idle worker stops claiming, and that an enqueue through any handle wakes it."""
    claims = []
    started = asyncio.Queue[None]()
    call = LoopTransport.call

    async def without_polls(transport: LoopTransport, verb: str, *args: Any) -> Any:
        response = await call(transport, verb, *args)
        claims.append(verb)
        return Empty(retry_after_seconds=3_600) if isinstance(response, Empty) else response

    async def main() -> None:
        worker = Worker("q", store, poll_seconds=3_600)

        @worker.handles()
        async def handle(lease: Lease, context: Context) -> None:
            started.put_nowait(None)

        serving = asyncio.ensure_future(worker.serve())
        async with asyncio.timeout(TIMEOUT_SECONDS):
            for enqueuer in (other, store):
                seen = -1
                while seen < len(claims) or not claims:
                    seen = len(claims)
                    await asyncio.wait({serving}, timeout=0.1)
                enqueuer.enqueue(TASK)
                await started.get()
        worker.finish()
        await serving

    monkeypatch.setattr(LoopTransport, "call", without_polls)
    with tessera.open(url) as store, tessera.open(url) as other:
        store.define_queue("q")
        asyncio.run(main())


def test_a_commit_to_a_file_wakes_an_idle_worker(path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    check_wake_up(path, monkeypatch)


def test_a_commit_to_postgres_wakes_an_idle_worker(dsn: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tessera.storage.postgres.listener.LISTEN_SECONDS", 10 * TIMEOUT_SECONDS)
    check_wake_up(dsn, monkeypatch)
