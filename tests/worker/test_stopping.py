"""Worker shutdown by signal or method call, with cooperative and uncooperative handlers."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import tessera
from tessera.client import Client
from tessera.worker.slots import WorkerRun
from tests.support.waiting import until

PROGRAM = Path(__file__).with_name("program.py")
TIMEOUT_SECONDS = 20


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


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
@pytest.mark.parametrize("kind", ["wait", "deaf"])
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
    started = "worker program started (queues: q; kinds: deaf, finish, wait; parallel: 1)\n"
    assert (process.returncode, stderr) == (0, started)
    assert (task.state, task.failures, task.attempts) == ("ready", 0, 1)


def test_result_within_the_grace_period_is_submitted(backend, tmp_path) -> None:
    """A handler that finishes within the grace period has its output stored."""
    task_id = backend.enqueue(kind="finish")
    with program(backend, tmp_path) as process:
        wait_until_started(tmp_path, task_id)
        process.terminate()
        process.communicate(timeout=TIMEOUT_SECONDS)

    assert backend.owner.results(task_id)[0].output == "just in time"


def test_idle_worker_stops_immediately(backend) -> None:
    """`stop` interrupts an idle worker's long poll, and nothing more is claimed."""
    worker = backend.worker(parallel=3, wait_seconds=30, poll_seconds=600)
    worker.handles()(print)
    began = backend.enqueue()
    running = threading.Thread(target=worker.run)
    running.start()
    end = time.monotonic() + TIMEOUT_SECONDS
    while backend.owner.task(began).state != "done":
        assert time.monotonic() < end
        time.sleep(0.01)
    worker.stop()
    running.join(TIMEOUT_SECONDS)

    assert not running.is_alive()
    late = backend.enqueue()
    assert backend.owner.task(late).attempts == 0


@pytest.mark.parametrize("backend", ["service"], indirect=True)
def test_stopping_worker_claims_nothing_new(backend, monkeypatch) -> None:
    """The check for a lease obtained by the cancelled claim does not claim a newly enqueued task."""
    claiming, late = threading.Event(), []
    claim, clear = WorkerRun._claim, WorkerRun._release_orphans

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


def test_stop_at_once_skips_the_grace_period(backend) -> None:
    """`stop(at_once=True)` skips the grace period."""
    task_id, started = backend.enqueue(), threading.Event()
    worker = backend.worker(grace_seconds=600)

    @worker.handles()
    def deaf(lease, context):
        started.set()
        over.wait(TIMEOUT_SECONDS)

    over, running = threading.Event(), threading.Thread(target=worker.run)
    running.start()
    assert started.wait(TIMEOUT_SECONDS)
    worker.stop()
    worker.stop(at_once=True)
    running.join(TIMEOUT_SECONDS)
    over.set()

    assert not running.is_alive()
    assert backend.owner.task(task_id).state == "ready"


def test_cancelled_worker_releases_its_tasks(backend) -> None:
    """Cancelling `serve` interrupts the handlers and releases their tasks."""
    task_id = backend.enqueue()

    async def serve_for_a_while() -> None:
        worker, started = backend.worker(grace_seconds=600), asyncio.Event()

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
