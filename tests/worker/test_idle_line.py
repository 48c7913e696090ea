"""Idle workers on PostgreSQL take turns, and no task is left behind."""

import asyncio
from contextlib import asynccontextmanager
from unittest.mock import Mock

import psycopg
import pytest

import tessera
from tessera.queue.models import Empty
from tessera.worker import Worker, claim_loop, idle
from tessera.worker.store_access import LoopTransport

HOUR = 3_600


class Fleet:
    """Workers with one slot each. By default they never poll, so only notices make them claim."""

    def __init__(self, store, dsn):
        self.dsn = dsn
        self.store = store
        self.lines = []
        self.workers = []
        self.serving = []
        self.claims = 0
        self.polls = 0
        self.started = asyncio.Queue()
        self.may_finish = asyncio.Event()

    async def add(self, count, kind="k", poll_seconds=HOUR):
        async def handle(lease, context):
            self.started.put_nowait(lease.task_id)
            await self.may_finish.wait()

        for _ in range(count):
            worker = Worker("q", self.store, poll_seconds=poll_seconds, parallel=1)
            worker.handles(kind)(handle)
            self.workers.append(worker)
            self.serving.append(asyncio.ensure_future(worker.serve()))
        await self.settle()

    async def settle(self):
        """Wait until all workers are in line, and agree about its order.

        A worker that has missed a notice catches up at a poll. These workers never poll, so a notice without
        details makes them all claim.
        """
        while True:
            for _ in range(100):
                if len(self.lines) == len(self.workers) and all(map(self.is_agreed, self.lines)):
                    return
                await asyncio.sleep(0.01)
            self.polls += 1
            with psycopg.connect(self.dsn) as connection:
                connection.execute("notify tessera")

    def is_agreed(self, line):
        copies = [other._waiting for other in self.lines if other._group == line._group]
        return line._name in line._waiting and all(copy == line._waiting for copy in copies)

    async def run(self, count, kind="k", **fields):
        self.store.enqueue_batch([dict(queue="q", kind=kind, brief={}, **fields)] * count)
        return {await self.started.get() for _ in range(count)}


@pytest.fixture
def running(dsn, monkeypatch):
    @asynccontextmanager
    async def fleet_of(count, **options):
        call = LoopTransport.call

        async def counted(transport, verb, *args):
            fleet.claims += verb == "claim"
            response = await call(transport, verb, *args)
            is_quiet = isinstance(response, Empty) and response.retry_after_seconds > 1
            return Empty(retry_after_seconds=2 * HOUR) if is_quiet else response

        def new_line(*args):
            fleet.lines.append(idle.IdleLine(*args))
            return fleet.lines[-1]

        monkeypatch.setattr(LoopTransport, "call", counted)
        monkeypatch.setattr(claim_loop, "IdleLine", new_line)
        monkeypatch.setattr(idle, "ALONE_SECONDS", 0)
        monkeypatch.setattr("tessera.storage.postgres.listener.LISTEN_SECONDS", HOUR)
        monkeypatch.setattr("tessera.storage.postgres.engine.STALL_SECONDS", HOUR)  # drops no notice
        with tessera.open(dsn) as store:
            store.define_queue("q", lease_seconds=HOUR, heartbeat_seconds=600)
            fleet = Fleet(store, dsn)
            async with asyncio.timeout(120):
                await fleet.add(count, **options)
                yield fleet
                fleet.may_finish.set()
                for worker in fleet.workers:
                    worker.finish()
                await asyncio.gather(*fleet.serving)

    return fleet_of


@pytest.fixture
def patient(monkeypatch):
    monkeypatch.setattr(idle, "PATIENCE_SECONDS", HOUR)


def test_a_lone_task_wakes_one_of_twelve_workers(running, patient):
    async def main():
        async with running(12) as fleet:
            fleet.may_finish.set()
            fleet.claims = fleet.polls = 0
            for _ in range(24):
                await fleet.run(1)
                await fleet.settle()
            claims = fleet.claims - 12 * fleet.polls
            assert claims <= 24 * 4  # two each, unless a busy machine makes the listener start again

    asyncio.run(main())


def test_a_burst_wakes_a_worker_for_each_task(running, patient):
    async def main():
        async with running(6) as fleet:
            assert len(await fleet.run(6)) == 6

    asyncio.run(main())


def test_a_worker_waits_neither_for_other_kinds_nor_for_stopped_workers(running, patient):
    async def main():
        async with running(3) as fleet:
            await fleet.add(1, kind="rare")
            fleet.may_finish.set()
            assert await fleet.run(1, kind="rare")
            await fleet.settle()
            for worker in fleet.workers[:2]:
                worker.finish()
            await asyncio.gather(*fleet.serving[:2])
            while any(name != line._name for line in fleet.lines for name in line._waiting):
                await asyncio.sleep(0.01)
            assert await fleet.run(1)

    asyncio.run(main())


def test_a_claim_that_outlasts_its_worker_does_not_rejoin_the_line():
    async def main():
        notices = Mock()
        line = idle.IdleLine(notices, "worker", ["q"], HOUR, wake=Mock())
        stopping = asyncio.Event()
        stopping.set()
        await line.close_after(stopping)
        line.join("k")
        notices.publish.assert_not_called()

    asyncio.run(main())


def test_dead_workers_in_the_line_are_passed(running):
    async def main():
        async with running(2) as fleet:
            for line in fleet.lines:
                line._waiting[:0] = [f"dead {number}" for number in range(100)]
            assert len(await fleet.run(2)) == 2

    asyncio.run(main())


def test_the_shared_poll_finds_a_delayed_task(running):
    async def main():
        async with running(3, poll_seconds=1) as fleet:
            assert len(await fleet.run(3, delay_seconds=3)) == 3

    asyncio.run(main())
