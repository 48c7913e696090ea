"""A frozen service keeps connections open but never responds.

The worker must act on its own clock instead of waiting for requests to time out.
"""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import tessera
from tessera.testing import Service, serving
from tessera.worker import Worker

TIMEOUT_SECONDS = 25  # below the 30-second read timeout, after which a request is retried


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "store.db"


@pytest.fixture
def service(path: Path) -> Iterator[Service]:
    with serving(path, log=path.with_name("log")) as service:
        yield service


@contextmanager
def frozen(service: Service) -> Iterator[None]:
    """Suspend the service's process for the duration of the block."""
    os.kill(service.process.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(service.process.pid, signal.SIGCONT)


class WorkerThread:
    """A worker in its own thread, with a handler that waits until it is interrupted."""

    def __init__(self, url: str, key: str, grace_seconds: float) -> None:
        self.started, self.lost = threading.Event(), threading.Event()
        self.worker = Worker("q", url, key=key, grace_seconds=grace_seconds, wait_seconds=1)
        self.worker.handles()(self._handle)
        self.thread = threading.Thread(target=self.worker.run)
        self.thread.start()

    def _handle(self, lease: object, context: tessera.worker.Context) -> None:
        self.started.set()
        try:
            context.wait(TIMEOUT_SECONDS * 4)
        except tessera.errors.StaleLease:
            self.lost.set()
            raise


@pytest.fixture
def key(path: Path, service: Service) -> str:
    with tessera.open(str(path)) as owner:
        owner.define_queue("q", heartbeat_seconds=1, miss_limit=3)
        owner.enqueue(queue="q", kind="k", brief={})
        return owner.issue_key(queues=["q"], effect_classes=["read"]).key


def test_handler_learns_of_expiry_without_the_service(service: Service, key: str) -> None:
    """The handler learns of the three-second lease's expiry without any response from the service."""
    work = WorkerThread(service.url, key, grace_seconds=0.1)
    assert work.started.wait(TIMEOUT_SECONDS)
    with frozen(service):
        assert work.lost.wait(TIMEOUT_SECONDS)
    work.worker.stop()
    work.thread.join(TIMEOUT_SECONDS)
    assert not work.thread.is_alive()


def test_worker_stops_although_the_service_is_frozen(service: Service, key: str) -> None:
    """The worker exits shortly after its grace period. A lease that it could not release just expires."""
    work = WorkerThread(service.url, key, grace_seconds=0.5)
    assert work.started.wait(TIMEOUT_SECONDS)
    with frozen(service):
        began = time.monotonic()
        work.worker.stop()
        work.thread.join(TIMEOUT_SECONDS)
        assert not work.thread.is_alive()
    assert time.monotonic() - began < TIMEOUT_SECONDS
