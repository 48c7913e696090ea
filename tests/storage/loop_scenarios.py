"""Helpers for running scenarios on the SQLite event-loop engine."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from tessera.access.grants import OWNER
from tessera.core.runtime import Runtime
from tessera.models import Raw
from tessera.queue import queries
from tessera.queue.define_queue import define_queue
from tessera.queue.models import AskCounts, DefineQueue, TaskSpec
from tessera.storage.sqlite.loop_engine import LoopEngine
from tessera.testing import World

SPEC = TaskSpec(queue="q", kind="k", brief=Raw(b'{"a":1}'))
Scenario = Callable[[LoopEngine], Awaitable[Any]]


def run_scenario(tmp_path: Path, runtime: Runtime, scenario: Scenario) -> Any:
    """Run a scenario on a new engine with one queue, then check its counts."""

    async def main() -> Any:
        engine = LoopEngine(str(tmp_path / "s.db"), runtime, asyncio.get_running_loop())
        try:
            await engine.submit(define_queue, OWNER, DefineQueue(name="q"))
            result = await scenario(engine)
            counts = await engine.read(queries.counts, OWNER, AskCounts(recount=True))
            assert counts.agree
            return result
        finally:
            engine.close()

    return asyncio.run(main())


def commits(world: World) -> int:
    """Return the number of commits so far."""
    return world.reached.count("commit.written")


def slow_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the engine treat the disk as slow, so that it syncs in its thread."""
    monkeypatch.setattr("tessera.storage.sqlite.loop_engine.SPOT_SYNC_US_MAX", -1)
