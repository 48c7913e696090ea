"""A task that kills its worker process is the only one that dies."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

import tessera
from tessera.testing import World

PROGRAM = """
import asyncio, os, signal, sys
import tessera
from tessera.testing import World
from tessera.worker import Worker

world = World()
world.pass_seconds(int(sys.argv[2]))
store = tessera.open(sys.argv[1], runtime=world.runtime())
worker = Worker("q", store, parallel=16)

@worker.handles("*")
async def handle(lease, context):
    if lease.kind == "poison":
        store.claim_batch("q", lease.worker, 15)  # whatever else this worker is allowed to take
        os.kill(os.getpid(), signal.SIGKILL)

worker.run(drain=True)
"""


@pytest.mark.costly
def test_plain_worker(tmp_path: Path, world: World) -> None:
    path = str(tmp_path / "store.db")
    with tessera.open(path, runtime=world.runtime()) as store:
        store.define_queue("q")
        store.enqueue(queue="q", kind="poison", brief={}, task_id="culprit", priority=1)
        store.enqueue_batch([{"queue": "q", "kind": "healthy", "brief": {}}] * 15)
        for number, code in enumerate([-9, -9, -9, 0]):
            worker = subprocess.run(
                [sys.executable, "-c", PROGRAM, path, str(400 * number)], timeout=60, check=False
            )
            assert worker.returncode == code
            for _ in range(2):  # the leases expire, and then the backoff ends
                world.pass_seconds(200)
                store.reap()
        assert store.counts().queues["q"].done == 15

    command = [sys.executable, "-m", "tessera", "failures", "--store", path]
    assert (
        "Task culprit (poison)" in subprocess.run(command, capture_output=True, text=True, check=True).stderr
    )
