"""The `Bench` test helper, which gives each test its own queues on a possibly shared backend."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import datetime, timedelta
from itertools import count
from threading import Barrier
from typing import Any, TypeVar

import pytest

from conformance.backend import Backend
from tessera.core.errors import TesseraError
from tessera.library import Tessera
from tessera.models import Event, Lease, Receipt, TaskView

# Settings for a lease that expires after one second, and a wait that is sure to outlast it.
SHORT = {"heartbeat_seconds": 1, "miss_limit": 1}
PAST_SHORT = 1.3
# Settings for a lease that outlasts any test, on a fake or a real clock.
LONG = {"heartbeat_seconds": 600, "miss_limit": 10, "lease_seconds": 3_600}
AT_ONCE = {"backoff_base_seconds": 0, "backoff_cap_seconds": 0}

_PAGE = 1_000
_EVENTS_PAGE = 10_000
T = TypeVar("T")
_log_ends: dict[Backend, int] = {}  # as of the previous test


class Bench:
    """One test's queues, tasks and events, with shortcuts that assert each operation's basic contract."""

    def __init__(self, backend: Backend, label: str) -> None:
        self.backend = backend
        self.queues: list[str] = []
        self._run = f"{label}-{secrets.token_hex(4)}"
        self._names = count(1)  # thread-safe
        self.began_after = _log_ends[backend] = end_of_log(backend.client, _log_ends.get(backend, 0))

    @property
    def client(self) -> Tessera:
        """The backend's current client, which has all permissions."""
        return self.backend.client

    def name(self, word: str = "n") -> str:
        """Return a unique name for a task, a queue or an idempotency key."""
        return f"{self._run}-{word}-{next(self._names)}"

    def queue(self, **settings: Any) -> str:
        """Create a queue and return its name. By default it has long leases and no backoff."""
        name = self.name("q")
        self.client.define_queue(name, **{**LONG, **AT_ONCE, **settings})
        self.queues.append(name)
        return name

    def lengthen(self, queue: str) -> None:
        """Switch a queue to long leases."""
        self.client.define_queue(queue, **LONG)

    def shorten(self, lease: Lease) -> None:
        """Make a long lease expire within `PAST_SHORT` seconds."""
        self.client.define_queue(lease.queue, **SHORT)
        self.client.heartbeat(lease.task_id, lease.fencing_token)

    def enqueue(self, queue: str, **fields: Any) -> str:
        """Enqueue a task and return its id. `kind` and `brief` have placeholder defaults."""
        task_id = self.client.enqueue(**{"queue": queue, "kind": "work", "brief": {"for": queue}, **fields})
        assert task_id
        return task_id

    def claim(self, queue: str, worker: str = "worker", **filters: Any) -> Lease:
        """Claim a task and return its lease, asserting that one is available."""
        lease = self.client.claim(queue, worker, **filters)
        assert isinstance(lease, Lease), f"nothing to claim in {queue}"
        assert (lease.queue, lease.worker) == (queue, worker)
        return lease

    def idle(self, queue: str, **filters: Any) -> None:
        """Assert that no task can be claimed from the queue right now."""
        assert self.client.claim(queue, "idler", **filters) is None

    def ok(self, lease: Lease, output: Any = None, key: str | None = None) -> Receipt:
        """Submit a success and return its receipt, asserting that it is not a replay."""
        idempotency_key = key or self.name("k")
        return _assert_not_replayed(
            self.client.submit(lease.task_id, lease.fencing_token, output, idempotency_key), ok=True
        )

    def fail(self, lease: Lease, error: str = "it did not work", output: Any = None) -> Receipt:
        """Submit a failure and return its receipt, asserting that it is not a replay."""
        key = self.name("k")
        receipt = self.client.submit(lease.task_id, lease.fencing_token, output, key, ok=False, error=error)
        return _assert_not_replayed(receipt, ok=False)

    def task(self, task_id: str) -> TaskView:
        """Return the current view of a task."""
        view = self.client.task(task_id)
        assert isinstance(view, TaskView)
        return view

    def state(self, task_id: str) -> str:
        return self.task(task_id).state

    def tasks(self, queue: str) -> list[TaskView]:
        """Return all tasks in a queue, oldest first."""
        found: list[TaskView] = []
        page = self.client.tasks(queue, limit=_PAGE)
        found += page.tasks
        while page.next:
            page = self.client.tasks(queue, limit=_PAGE, after=page.next)
            found += page.tasks
        return found

    def counts(self, queue: str) -> dict[str, int]:
        """Return the queue's nonzero counts, asserting that a recount agrees."""
        counts = self.client.counts(recount=True)
        row = counts.queues[queue]
        assert isinstance(counts.recount, dict)
        assert counts.recount[queue] == row
        return {state: getattr(row, state) for state in row.__struct_fields__ if getattr(row, state)}

    def log(self) -> list[Event]:
        """Return the events of this bench's queues since the test began."""
        events: list[Event] = []
        page = self.client.events(after=self.began_after, limit=_EVENTS_PAGE)
        while page:
            events += [event for event in page if event.queue in self.queues]
            page = self.client.events(after=page[-1].seq, limit=_EVENTS_PAGE)
        return events

    def story(self, task_id: str) -> list[str]:
        """Return the types of a task's events, in order."""
        return [event.type for event in self.log() if event.task_id == task_id]

    def last(self, task_id: str, kind: str) -> Event:
        """Return a task's latest event of the given type."""
        events = [event for event in self.log() if event.task_id == task_id and event.type == kind]
        assert events, f"no {kind} event for task {task_id}"
        return events[-1]

    def pass_seconds(self, seconds: float) -> None:
        self.backend.pass_seconds(seconds)

    def pass_until(self, stamp: str) -> None:
        """Advance time until the backend's clock has passed the timestamp `stamp`."""
        self.pass_seconds(max(0.0, seconds_between(self.client.health().time, stamp)) + 0.05)

    @contextmanager
    def refused(self, code: str, *task_ids: str) -> Iterator[None]:
        """Assert that the block raises `TesseraError` with `code` and leaves the given tasks unchanged."""
        before = [self._snapshot(task_id) for task_id in task_ids]
        with pytest.raises(TesseraError) as caught:
            yield
        assert caught.value.code == code, caught.value
        assert [self._snapshot(task_id) for task_id in task_ids] == before

    def _snapshot(self, task_id: str) -> tuple[object, ...]:
        """Return a task's view, results, queue counts and event types."""
        view = self.task(task_id)
        counts = self.client.counts().queues[view.queue]
        return view, self.client.results(task_id), counts, self.story(task_id)


def _assert_not_replayed(receipt: Receipt, *, ok: bool) -> Receipt:
    assert isinstance(receipt, Receipt)
    assert (receipt.ok, receipt.replayed) == (ok, False)
    return receipt


def together(threads: int, act: Callable[[int], T]) -> list[T]:
    """Call `act(number)` concurrently in `threads` threads, and return the results in order of number."""
    start = Barrier(threads)

    def run(number: int) -> T:
        start.wait(timeout=30)
        return act(number)

    with ThreadPoolExecutor(threads) as pool:
        return list(pool.map(run, range(threads)))


def brief_of(lease: Lease) -> Any:
    """Return a lease's brief, typed as `Any`."""
    return lease.brief


def code_of(act: Callable[[], object]) -> str | None:
    """Call `act` and return the code of the `TesseraError` that it raises, or None if it succeeds."""
    try:
        act()
    except TesseraError as error:
        return error.code
    return None


def end_of_log(client: Tessera, known: int = 0) -> int:
    """Return the `seq` of the last event. Unless it is soon after `known`, find it by binary search."""
    if known and len(page := client.events(after=known, limit=_PAGE)) < _PAGE:
        return page[-1].seq if page else known
    low, high = 0, 1
    while client.events(after=high, limit=1):
        low, high = high, high * 2
    while low < high:
        middle = (low + high) // 2
        if client.events(after=middle, limit=1):
            low = middle + 1
        else:
            high = middle
    return high


def seconds_between(earlier: str, later: str) -> float:
    """Return the seconds between two ISO 8601 timestamps, with microsecond precision."""
    elapsed = datetime.fromisoformat(later) - datetime.fromisoformat(earlier)
    return elapsed / timedelta(seconds=1)
