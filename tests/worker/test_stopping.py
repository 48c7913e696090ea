"""Worker shutdown by signal or method call, with cooperative and uncooperative handlers."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import tessera
from tessera.client import Client
from tessera.worker.claim_loop import WorkerRun
from tests.support.waiting import until

PROGRAM = Path(__file__).with_name("program.py")
TIMEOUT_SECONDS = 120


@contextmanager
def program(backend, directory: Path) -> Iterator[subprocess.Popen[str]]:
    """Run the worker program, and kill it on exit if it is still running."""
    remote = isinstance(backend.store, Client)
    url = backend.store.url if remote else str(directory / "store.db")
    key = backend.owner.issue_key(queues=["q"], effect_classes=["read"]).key
    env = {**os.environ, "TESSERA_KEY": key, "PYTHONWARNINGS": "error"}
    with subprocess.Popen(
        [sys.executable, str(PROGRAM), url, str(directory)], env=env, text=True, stderr=subprocess.PIPE
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_until_started(directory: Path, *task_ids: str) -> None:
    """Wait until handlers have started on these tasks."""
    until(lambda: all((directory / task_id).exists() for task_id in task_ids))


@pytest.mark.costly
@pytest.mark.parametrize(("kind", "number"), [("wait", signal.SIGINT), ("deaf", signal.SIGTERM)])
def test_signal_releases_the_task(backend, tmp_path, kind, number) -> None:
    """The task is released without a failure and the process exits cleanly, even if the handler ignores the
    stop.
    """
    task_id = backend.enqueue(kind=kind)
    with program(backend, tmp_path) as process:
        wait_until_started(tmp_path, task_id)
        process.send_signal(number)
        _, stderr = process.communicate(timeout=TIMEOUT_SECONDS)

    task = backend.owner.task(task_id)
    started = "worker program started (queues: q; kinds: deaf, wait; parallel: 1)\n"
    assert (process.returncode, stderr) == (0, started)
    assert (task.state, task.failures, task.attempts) == ("ready", 0, 1)


@pytest.mark.parametrize("backend", ["service"], indirect=True)
def test_stopping_worker_claims_nothing_new(backend, monkeypatch) -> None:
    """The check for a lease obtained by the cancelled claim does not claim a newly enqueued task."""
    claiming = threading.Event()
    late = []
    claim = WorkerRun._claim
    clear = WorkerRun._release_orphans

    async def claims(current_run, queues, key, wait_seconds, limit, **more):
        """Keep long-polling claims from reaching the service, which could give them the late task."""
        claiming.set()
        if wait_seconds:
            await asyncio.Event().wait()
        return await claim(current_run, queues, key, wait_seconds, limit, **more)

    async def clears(current_run, key):
        late.append(backend.enqueue())
        await clear(current_run, key)

    monkeypatch.setattr(WorkerRun, "_claim", claims)
    monkeypatch.setattr(WorkerRun, "_release_orphans", clears)
    worker = backend.worker(wait_seconds=30)
    worker.handles()(print)
    running = threading.Thread(target=worker.run)
    running.start()
    assert claiming.wait(TIMEOUT_SECONDS)
    worker.stop()
    running.join(TIMEOUT_SECONDS)

    (task_id,) = late
    assert (backend.owner.task(task_id).state, backend.owner.task(task_id).attempts) == ("ready", 0)


def test_cancelled_worker_releases_its_tasks(backend) -> None:
    """Cancelling `serve` interrupts the handlers and releases their tasks."""
    task_id = backend.enqueue()

    async def serve_for_a_while() -> None:
        worker = backend.worker(grace_seconds=600)
        started = asyncio.Event()

        @worker.handles()
        async def work(lease, context):
            started.set()
            await asyncio.sleep(600)

        serving = asyncio.create_task(worker.serve())
        await started.wait()
        serving.cancel()
        with pytest.raises(asyncio.CancelledError):
            await serving

    asyncio.run(serve_for_a_while())
    task = backend.owner.task(task_id)
    assert (task.state, task.failures) == ("ready", 0)


def test_worker_cannot_run_twice_concurrently(backend) -> None:
    """A running worker cannot be started again until it has finished."""
    backend.enqueue()
    worker = backend.worker()

    @worker.handles()
    def again(lease, context):
        with pytest.raises(RuntimeError, match="already running"):
            worker.run(once=True)

    worker.run(once=True)
    assert worker._listener.reports[-1].word == "done"
    assert worker.run_once() is None


def test_signal_handlers_are_restored(backend) -> None:
    """Running in the main thread restores the previous signal handlers afterwards."""
    former = [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)]
    backend.enqueue()
    worker = backend.worker()
    worker.handles()(print)
    worker.run(drain=True)

    assert [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)] == former
    assert tessera.Worker is type(worker)
