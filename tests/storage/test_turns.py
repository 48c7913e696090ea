"""Tests for operation priorities in the SQLite event-loop engine."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path
from typing import Any

import pytest

from tessera.access.grants import OWNER
from tessera.api.operations import OPERATIONS
from tessera.core.errors import NotFound, StaleLease
from tessera.models import Raw
from tessera.queue.claim import claim
from tessera.queue.enqueue import enqueue
from tessera.queue.models import Claim, Heartbeat, Submit
from tessera.storage.sqlite import wal
from tessera.storage.sqlite.loop_engine import (
    CLAIMS_BESIDE_HEARTBEATS_MAX,
    SPLIT_VERBS_MIN,
    SPOT_SYNC_US_MAX,
    LoopEngine,
)
from tessera.testing import World
from tests.storage.loop_scenarios import SPEC, commits, run_scenario, slow_disk


def test_a_heartbeat_runs_immediately(tmp_path: Path, world: World) -> None:
    """A heartbeat is synced before its call returns, together with earlier unsynced writes.

    A second heartbeat before the next turn is queued, as is every heartbeat on a slow disk.
    """
    run = OPERATIONS["heartbeat"].run()

    async def scenario(engine: LoopEngine) -> None:
        await engine.submit(enqueue, OWNER, SPEC)
        lease = await engine.submit(claim, OWNER, Claim(queue="q", worker="w"))
        request = Heartbeat(lease.task_id, lease.fencing_token)
        before = commits(world)
        first, second = (engine.submit(run, OWNER, request) for _ in range(2))
        assert (first.done(), second.done()) == (True, False)
        assert commits(world) == before + 1
        assert world.reached[-1] == "commit.synced"
        await second

        others = [engine.submit(enqueue, OWNER, SPEC) for _ in range(SPLIT_VERBS_MIN)]
        await asyncio.sleep(0)  # let the operations run
        assert engine.submit(run, OWNER, request).done()
        wrong = engine.submit(run, OWNER, Heartbeat(lease.task_id, 7))
        with pytest.raises(StaleLease):
            await wrong
        await asyncio.gather(*others)

        engine.meter.sync_us = SPOT_SYNC_US_MAX + 1
        late = engine.submit(run, OWNER, request)
        assert not late.done()
        await late

    run_scenario(tmp_path, world.runtime(), scenario)


def test_a_queued_heartbeat_waits_only_one_turn(tmp_path: Path, world: World) -> None:
    """A queued heartbeat returns after one turn, which runs only a few claims."""
    beat = OPERATIONS["heartbeat"].run()
    take = OPERATIONS["claim"].run()

    async def scenario(engine: LoopEngine) -> None:
        await asyncio.gather(*(engine.submit(enqueue, OWNER, SPEC) for _ in range(50)))
        lease = await engine.submit(claim, OWNER, Claim(queue="q", worker="w"))
        claims = [engine.submit(take, OWNER, Claim(queue="q", worker="w")) for _ in range(40)]
        request = Heartbeat(lease.task_id, lease.fencing_token)
        _, second = (engine.submit(beat, OWNER, request) for _ in range(2))
        await asyncio.sleep(0)
        assert second.done()
        assert sum(future.done() for future in claims) == CLAIMS_BESIDE_HEARTBEATS_MAX
        await asyncio.gather(*claims)

    run_scenario(tmp_path, world.runtime(), scenario)


def test_the_loop_runs_between_the_halves_of_a_turn(
    tmp_path: Path, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The loop runs other callbacks between the two halves of a split turn."""
    slow_disk(monkeypatch)

    async def scenario(engine: LoopEngine) -> None:
        for _ in range(SPLIT_VERBS_MIN):
            engine.submit(enqueue, OWNER, SPEC)
        before = world.reached.count("enqueue.written")
        asyncio.get_running_loop().call_soon(ran.append, before)
        asyncio.get_running_loop().call_soon(lambda: ran.append(world.reached.count("enqueue.written")))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        ran.append(world.reached.count("enqueue.written"))

    ran: list[int] = []
    run_scenario(tmp_path, world.runtime(), scenario)

    assert [number - ran[0] for number in ran[1:]] == [SPLIT_VERBS_MIN // 2, SPLIT_VERBS_MIN]


def test_claims_are_not_starved(tmp_path: Path, world: World) -> None:
    """A claim runs even under a constant stream of other operations that write nothing."""
    stale = OPERATIONS["submit"].run(), OWNER, Submit("t_none", 1, output=Raw(b"1"), idempotency_key="k")
    run = OPERATIONS["claim"].run()

    async def scenario(engine: LoopEngine) -> None:
        await engine.submit(enqueue, OWNER, SPEC)

        async def submit_stale() -> None:
            while not claiming.done() and len(submitted) < 40 * SPLIT_VERBS_MIN:
                with pytest.raises(NotFound):
                    await engine.submit(*stale)
                submitted.append(None)

        claiming = engine.submit(run, OWNER, Claim(queue="q", worker="w"))
        await asyncio.gather(*(submit_stale() for _ in range(4 * SPLIT_VERBS_MIN)))
        assert claiming.done()

    submitted: list[None] = []
    run_scenario(tmp_path, world.runtime(), scenario)


def test_a_failing_callback_does_not_affect_others(
    tmp_path: Path, world: World, caplog: pytest.LogCaptureFixture
) -> None:
    """A failing result callback is logged, and other callers in its commit still get their results."""

    async def scenario(engine: LoopEngine) -> None:
        def fails(_: Any) -> None:
            raise ZeroDivisionError

        engine.call(fails, enqueue, OWNER, SPEC)
        futures = [engine.submit(enqueue, OWNER, SPEC) for _ in range(4)]
        engine.call(fails, OPERATIONS["claim"].run(), OWNER, Claim(queue="q", worker="w"))
        assert len({result.task_id for result in await asyncio.gather(*futures)}) == 4
        assert (await engine.submit(claim, OWNER, Claim(queue="q", worker="w"))).attempts == 1

    run_scenario(tmp_path, world.runtime(), scenario)

    assert caplog.text.count("could not deliver") == 2


def test_a_slow_disk_does_not_stop_the_loop(
    tmp_path: Path, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a slow disk, even a single operation is synced in the thread, so the loop keeps running."""

    async def scenario(engine: LoopEngine) -> None:
        alone = engine.submit(enqueue, OWNER, SPEC)
        await asyncio.sleep(0)
        assert alone.done()
        engine.meter.sync_us = SPOT_SYNC_US_MAX + 1
        disk_done = threading.Event()  # without it, the thread can finish before the loop's turn does
        monkeypatch.setattr(wal, "fdatasync", lambda _: disk_done.wait(120))
        alone = engine.submit(enqueue, OWNER, SPEC)
        await asyncio.sleep(0)
        assert not alone.done()
        disk_done.set()
        await alone

    run_scenario(tmp_path, world.runtime(), scenario)
