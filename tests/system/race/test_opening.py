"""Opening and closing a store while other threads or processes use it."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

import tessera
from tessera.access.grants import OWNER
from tessera.api.operations import OPERATIONS
from tessera.core.errors import Unavailable
from tessera.core.runtime import real_runtime
from tessera.queue.models import AskCounts
from tessera.storage.sqlite.loop_engine import LoopEngine
from tests.support.long_runs import LONG
from tests.system.crash.invariants import assert_consistent
from tests.system.race import closing
from tests.system.race.concurrency import TIMEOUT_SECONDS, processes, rounds, run_in_threads

pytestmark = pytest.mark.costly


OPEN_AND_CLOSE = """
import sys, tessera
for n in range(int(sys.argv[3])):
    with tessera.open(sys.argv[1]) as store:
        store.define_queue("q")
        store.enqueue(queue="q", kind="k", brief={}, task_id=f"{sys.argv[2]}.{n}")
"""


def test_eight_processes_create_one_store(tmp_path: Path) -> None:
    """Processes that open a new file concurrently create one store that all of them can use."""
    for number in range(20 if LONG else 1):
        path = str(tmp_path / f"{number}.db")
        with processes(8, path, tmp_path) as workers:
            for process in workers:
                process.send("reap")
            for process in workers:
                process.done()
        with tessera.open(path) as store:
            store.define_queue("q")
            assert store.counts(recount=True).agree
        assert_consistent(path)


def test_repeated_open_and_close_loses_nothing(tmp_path: Path) -> None:
    """Processes that repeatedly open, write and close lose nothing, although the last to close cleans up."""
    path = str(tmp_path / "store.db")
    times = len(rounds(15))
    workers = [
        subprocess.Popen([sys.executable, "-c", OPEN_AND_CLOSE, path, str(n), str(times)]) for n in range(4)
    ]
    assert [process.wait(TIMEOUT_SECONDS * 5) for process in workers] == [0] * 4
    with tessera.open(path) as store:
        assert store.counts(recount=True).queues["q"].ready == 4 * times
    assert_consistent(path)


def test_threads_create_one_store(tmp_path: Path) -> None:
    """Threads that each open the same new file concurrently create one store, without errors."""

    def race(path: str) -> None:
        stores = run_in_threads(8, lambda _: tessera.open(path))
        run_in_threads(8, lambda n: stores[n].define_queue("q"))
        assert [len(store.queues()) for store in stores] == [1] * 8
        for store in stores:
            store.close()

    for number in rounds(10):
        race(str(tmp_path / f"{number}.db"))


def test_close_does_not_block_callers(tmp_path: Path) -> None:
    """When a store is closed while in use, each call completes or fails with `unavailable`.

    No thread hangs, no acknowledged write is lost, and the process does not crash.
    """
    command = [sys.executable, closing.__file__, str(tmp_path), str(len(rounds(10)))]
    assert subprocess.run(command, timeout=TIMEOUT_SECONDS * 10, check=False).returncode == 0


def test_closed_loop_engine_rejects_calls(path: str) -> None:
    """A closed event loop engine raises `Unavailable` for both reads and writes."""

    async def call_after_close() -> None:
        engine = LoopEngine(path, real_runtime(), asyncio.get_running_loop())
        assert (await engine.read(OPERATIONS["counts"].run(), OWNER, AskCounts())).queues.keys() == {"q"}
        engine.close()
        for call in (engine.read, engine.submit):
            with pytest.raises(Unavailable, match="closed"):
                await call(OPERATIONS["counts"].run(), OWNER, AskCounts())

    asyncio.run(call_after_close())
