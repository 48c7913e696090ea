"""A busy worker leaves room for other workers, and a waiting claim does not hold back a worker's slots."""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from contextlib import nullcontext
from typing import Any

import pytest

import tessera
from tessera.client import AsyncTessera
from tessera.library import Tessera
from tessera.queue.models import Empty
from tessera.worker import Worker
from tests.worker.conftest import RecordingListener

TIMEOUT_SECONDS = 120
SHARE = 10


@pytest.mark.parametrize("at_once", [None, 1])
@pytest.mark.parametrize("is_local", [True, False], ids=["file", "service"])
def test_workers_share_a_queue_that_never_empties(served, tmp_path, is_local, at_once) -> None:
    """The second worker starts when the first one is busy. Both obey `finish` although tasks remain."""
    where = str(tmp_path / "store.db") if is_local else served[1]
    queue = f"shared-{at_once or 0}"
    done = Counter[str]()
    is_busy = asyncio.Event()
    task = {"queue": queue, "kind": "k", "brief": {}}

    async def work(lease, context) -> None:
        is_busy.set()
        owner.enqueue(task)
        done[lease.worker] += 1
        if done["first"] >= SHARE and done["second"]:
            for worker in workers:
                worker.finish()

    async def compete() -> None:
        async with asyncio.timeout(TIMEOUT_SECONDS), asyncio.TaskGroup() as group:
            for worker in workers:
                worker.handles()(work)
                group.create_task(worker.serve())
                await is_busy.wait()

    with tessera.open(where) if is_local else nullcontext(served[0]) as owner:
        owner.define_queue(queue)
        if at_once:
            owner.define_limit(queue, at_once=at_once)
        owner.enqueue_batch([task] * 8)
        key = owner.issue_key(queues=[queue], effect_classes=["read"]).key
        workers = [
            Worker(queue, where, key=key, name=name, parallel=2, poll_seconds=0.01)
            for name in ("first", "second")
        ]
        asyncio.run(compete())
        counts = owner.counts().queues[queue]

    assert (counts.ready, counts.leased) == (8, 0)


def test_a_busy_worker_processes_overdue_work(store, world) -> None:
    """A lease that expires while every result claims the next task is retried in priority order."""
    store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}}] * 4)
    abandoned = store.enqueue(queue="q", kind="k", brief={}, priority=1)
    started = []
    store.claim("q", "crashed")
    store.define_queue("q", heartbeat_seconds=600, backoff_base_seconds=0)
    worker = Worker("q", store)

    @worker.handles()
    async def work(lease, context):
        started.append(lease.task_id)
        if len(started) == 2:
            world.pass_seconds(9)

    asyncio.run(asyncio.wait_for(worker.serve(drain=True), TIMEOUT_SECONDS))

    assert started.index(abandoned) == 2


def test_a_local_worker_frees_a_limited_slot_between_tasks(tmp_path) -> None:
    """Nothing records who else is waiting on a file, so another worker's claim must get a chance."""
    with tessera.open(str(tmp_path / "store.db")) as store:
        store.define_queue("q")
        store.define_limit("q", at_once=1)
        ids = store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}}] * 2)
        listener = RecordingListener()
        seen = []
        worker = Worker("q", store, listener=listener)
        listener.settled = lambda report: seen.append(store.task(ids[1]).state)
        worker.handles()(lambda lease, context: None)
        worker.run(drain=True)

    assert seen == ["ready", "done"]


class EndlessPolls:
    """A transport on which a waiting claim that finds no task never returns."""

    def __init__(self, store: Tessera) -> None:
        self._transport = store.door
        self.is_waiting = asyncio.Event()
        self.limits: list[int] = []  # of the claims that do not wait

    async def call(self, verb: str, ask: bytes, body: Any = b"") -> Any:
        fields = json.loads(ask)
        waits = fields.pop("wait_seconds", 0)
        response = self._transport.call(verb, json.dumps(fields).encode(), body)
        if verb == "claim_batch" and not waits and fields["kinds"] != []:
            self.limits.append(fields["limit"])
        if waits and isinstance(response, Empty):
            self.is_waiting.set()
            await asyncio.Event().wait()
        return response

    async def close(self) -> None:
        """Leave the store open."""


def test_slots_freed_during_a_long_poll_claim_together(store, monkeypatch) -> None:
    """A failure frees a limited queue's slot without waking the service's waiting claims."""
    store.define_queue("q", heartbeat_seconds=600, max_attempts=1)
    store.define_limit("q", at_once=3)
    store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}}] * 6)
    transport = EndlessPolls(store)
    started = []
    monkeypatch.setattr(
        "tessera.worker.store_access.async_view", lambda store, _running: (AsyncTessera(transport), True)
    )
    worker = Worker("q", store, parallel=4, listener=RecordingListener())

    @worker.handles()
    async def fail(lease, context):
        started.append(lease.task_id)
        if len(started) == 6:
            worker.finish()
        await transport.is_waiting.wait()
        raise ValueError

    asyncio.run(asyncio.wait_for(worker.serve(), TIMEOUT_SECONDS))

    assert transport.limits == [3]
    assert store.counts().queues["q"].dead == 6
