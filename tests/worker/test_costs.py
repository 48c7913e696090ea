"""What each task costs a worker that runs one at a time, in requests, commits, syncs and threads."""

from __future__ import annotations

import asyncio
import gc
import threading
from collections import Counter
from itertools import pairwise
from selectors import DefaultSelector
from unittest.mock import patch

import pytest

import tessera
from tessera.client.asynchronous import AsyncHttpTransport
from tessera.storage.sqlite import wal
from tessera.storage.sqlite.writer import Writer
from tessera.worker import Worker
from tessera.worker.store_access import LoopTransport

TASKS = [{"queue": "q", "kind": "k", "brief": {}}] * 10


@pytest.fixture(autouse=True)
def _no_periodic_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    async def announce(_run: object) -> float:
        return 3_600

    monkeypatch.setattr("tessera.worker.claim_loop.WorkerRun._announce", announce)
    monkeypatch.setattr("tessera.worker.watchdog.TICK_SECONDS", 3_600)


def test_a_task_takes_one_request(backend) -> None:
    backend.owner.define_queue("q", heartbeat_seconds=600)
    backend.owner.enqueue_batch(TASKS)
    worker = backend.worker()
    counts = []
    transport = LoopTransport if backend.store is backend.owner else AsyncHttpTransport
    worker.handles()(lambda lease, context: counts.append(call.call_count))
    with patch.object(transport, "call", autospec=True, side_effect=transport.call) as call:
        worker.run(drain=True)

    operations = Counter(each.args[1] for each in call.call_args_list[counts[0] : counts[-1]])
    assert operations == {"submit_and_claim": len(TASKS) - 1}


@pytest.mark.parametrize("owns_loop", [True, False])
def test_a_task_takes_one_commit_and_one_sync_before_the_next_starts(
    tmp_path, monkeypatch, owns_loop
) -> None:
    """An application's loop leaves the syncs to one thread, which ends with the worker."""
    with tessera.open(tmp_path / "store.db") as store:
        store.define_queue("q", heartbeat_seconds=600)
        store.enqueue_batch(TASKS)
        worker = Worker("q", store)
        syncs = []
        counts = []
        monkeypatch.setattr(wal, "fdatasync", lambda _: syncs.append(threading.current_thread()))
        worker.handles()(lambda lease, context: counts.append((commit.call_count, len(syncs))))
        with patch.object(Writer, "commit", autospec=True, side_effect=Writer.commit) as commit:
            worker.run(drain=True) if owns_loop else asyncio.run(worker.serve(drain=True))

    commits_before, syncs_before = counts[0]
    assert counts == [(commits_before + n, syncs_before + n) for n in range(len(TASKS))]
    (thread,) = set(syncs[syncs_before : counts[-1][1]])
    assert (thread is threading.current_thread()) == owns_loop
    if not owns_loop:
        thread.join(20)
        assert not thread.is_alive()


def test_a_task_on_a_file_takes_five_iterations_of_the_loop(tmp_path) -> None:
    with tessera.open(tmp_path / "store.db") as store:
        store.define_queue("q", heartbeat_seconds=600)
        store.enqueue_batch(TASKS)
        worker = Worker("q", store)
        counts = []

        @worker.handles()
        async def count(lease, context):
            counts.append(select.call_count)

        with patch.object(
            DefaultSelector, "select", autospec=True, side_effect=DefaultSelector.select
        ) as select:
            worker.run(drain=True)

    assert {after - before for before, after in pairwise(counts)} == {5}


def test_a_sync_does_not_block_the_loop_while_another_handler_runs(tmp_path, monkeypatch) -> None:
    with tessera.open(tmp_path / "store.db") as store:
        store.define_queue("q", heartbeat_seconds=600)
        store.enqueue(queue="q", kind="long", brief={})
        worker = Worker("q", store, parallel=2)
        syncs = []
        finished = asyncio.Semaphore(0)

        @worker.handles("long")
        async def long(lease, context):
            store.enqueue_batch(TASKS)
            with monkeypatch.context() as patches:
                patches.setattr(wal, "fdatasync", lambda _: syncs.append(threading.current_thread()))
                for _ in TASKS:
                    await finished.acquire()

        @worker.handles("k")
        async def short(lease, context):
            finished.release()

        worker.run(drain=True)

    assert len(syncs) >= len(TASKS) - 1
    assert threading.current_thread() not in syncs


def test_a_stalled_sync_on_the_loop_is_blamed_on_the_disk(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("tessera.worker.watchdog.TICK_SECONDS", 0.01)
    monkeypatch.setattr("tessera.worker.watchdog.WARN_SECONDS", 0.001)
    warned = threading.Event()
    monkeypatch.setattr(
        "tessera.worker.watchdog.log.warning", lambda text: "Check the store's disk" in text and warned.set()
    )
    with tessera.open(tmp_path / "store.db") as store:
        store.define_queue("q", heartbeat_seconds=600)
        store.enqueue_batch(TASKS)
        worker = Worker("q", store)
        worker.handles()(
            lambda lease, context: monkeypatch.setattr(wal, "fdatasync", lambda _: warned.wait())
        )
        worker.run(drain=True)

        assert warned.is_set()
        assert store.counts().queues["q"].done == len(TASKS)


@pytest.mark.parametrize(("before", "during"), [(700, 5_120), (0, 0), (50_000, 50_000)])
def test_garbage_is_collected_less_often_only_while_a_worker_runs(store, request, before, during) -> None:
    original = gc.get_threshold()
    request.addfinalizer(lambda: gc.set_threshold(*original))
    gc.set_threshold(before)
    task_id = store.enqueue(TASKS[0])
    worker = Worker("q", store, parallel=64)
    worker.handles()(lambda lease, context: gc.get_threshold()[0])
    worker.run(drain=True)

    assert store.results(task_id)[0].output == during
    assert gc.get_threshold() == (before, *original[1:])
