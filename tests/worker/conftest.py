"""Worker fixtures: a store with a fake clock and simulated outages, and real local and remote stores."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.core.errors import TesseraError, Unavailable
from tessera.library import Door, Tessera
from tessera.testing import World, serving, temporary_store
from tessera.worker import Report, Worker


class Outage:
    """A transport that fails the next `times` calls, optionally after running them."""

    def __init__(self, transport: Door) -> None:
        self._transport = transport
        self.times = 0
        self.only: tuple[str, ...] = ()  # the only operations that fail; empty for all
        self.lose_responses = False

    def call(self, verb: str, ask: bytes, body: Any = b"") -> Any:
        if self.times == 0 or (self.only and verb not in self.only):
            return self._transport.call(verb, ask, body)
        self.times -= 1
        if self.lose_responses:
            self._transport.call(verb, ask, body)
        raise Unavailable

    def end(self) -> None:
        """End the outage."""
        self.times = 0

    def as_key(self, secret: str) -> Door:
        return self._transport.as_key(secret)

    def close(self) -> None:
        self._transport.close()


@pytest.fixture
def store(world: World) -> Iterator[Tessera]:
    """A store with a queue `q` whose leases expire after 8 seconds without a heartbeat."""
    with temporary_store(world) as store:
        store.define_queue("q", heartbeat_seconds=4, miss_limit=2, backoff_base_seconds=0)
        yield store


@pytest.fixture
def outage(store: Tessera) -> Outage:
    return Outage(store.door)


@pytest.fixture(autouse=True)
def _no_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    """Remove the delay between retries."""
    monkeypatch.setattr("tessera.worker.held_lease.RETRY_SECONDS", 0.001)
    monkeypatch.setattr("tessera.worker.claim_loop.RETRY_SECONDS", 0.001)


class Backend:
    """A store under test, both with all permissions (`owner`) and as the worker sees it (`store`)."""

    def __init__(self, owner: Tessera, store: Tessera) -> None:
        self.owner = owner
        self.store = store

    def enqueue(self, **spec: Any) -> str:
        """Enqueue a task on `q`."""
        return self.owner.enqueue({"queue": "q", "kind": "k", "brief": {}, **spec})

    def worker(self, **settings: Any) -> Worker:
        """Create a worker for `q` that records its reports instead of logging them."""
        return Worker(
            "q",
            self.store,
            **{"name": "w", "poll_seconds": 0.01, "listener": RecordingListener(), **settings},
        )


class RecordingListener:
    """A listener that records reports and claim errors."""

    def __init__(self) -> None:
        self.reports: list[Report] = []
        self.claim_errors: list[str] = []

    def settled(self, report: Report) -> None:
        self.reports.append(report)

    def cannot_claim(self, error: TesseraError) -> None:
        self.claim_errors.append(error.code)


@pytest.fixture(scope="session")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Tessera, str]]:
    """A service shared by all tests: its store with all permissions, and its URL."""
    path = tmp_path_factory.mktemp("worker") / "store.db"
    with tessera.open(str(path)) as owner, serving(path, log=path.with_name("log")) as service:
        yield owner, service.url


@pytest.fixture(params=["file", "service"])
def backend(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Backend]:
    """A real-time store, local or over HTTP, whose queue `q` has no backoff and frequent heartbeats."""
    if request.param == "file":
        with tessera.open(str(tmp_path / "store.db")) as owner:
            _define(owner)
            yield Backend(owner, owner)
            assert owner.counts(recount=True).agree
        return
    owner, url = request.getfixturevalue("served")
    _define(owner)
    for task in owner.tasks("q", limit=1_000).tasks:
        if task.state in ("ready", "leased", "waiting"):
            owner.cancel(task.task_id, "of another test")
    with tessera.Client(url, owner.issue_key(queues=["q"], effect_classes=["read"]).key) as client:
        yield Backend(owner, client)


def _define(owner: Tessera) -> None:
    owner.define_queue("q", heartbeat_seconds=4, miss_limit=10, backoff_base_seconds=0)
