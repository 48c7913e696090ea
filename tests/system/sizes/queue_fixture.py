"""A queue in a shared store, with shortcuts that create many rows quickly."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import Any

from msgspec.structs import asdict

from tessera.core.limits import CLAIMS_PER_BATCH_MAX, SUBMITS_PER_BATCH_MAX, TASKS_PER_BATCH_MAX
from tessera.library import Tessera
from tessera.models import Lease, Receipt
from tessera.testing import World

LEASE_SECONDS = 60
QUEUE_SETTINGS = {"max_attempts": 1, "lease_seconds": LEASE_SECONDS}


def chunks(items: Sequence[Any], size: int) -> Iterator[Sequence[Any]]:
    """Split a sequence into parts of at most `size` items."""
    return (items[first : first + size] for first in range(0, len(items), size))


@dataclass(frozen=True)
class QueueFixture:
    """A store, its clock and the name of the test's queue."""

    store: Tessera
    world: World
    queue: str = ""

    def with_queue(self, name: str) -> QueueFixture:
        """Define another queue and return a fixture for it."""
        self.store.define_queue(name, **QUEUE_SETTINGS)
        return replace(self, queue=name)

    def names(self, count: int, label: str = "t") -> list[str]:
        """Sorted names that are unique in the store."""
        return [f"{self.queue}-{label}{number:05}" for number in range(count)]

    def spec(self, task_id: str, **fields: Any) -> dict[str, Any]:
        """The fields of a task in the queue."""
        return {"queue": self.queue, "kind": "k", "brief": {}, "task_id": task_id, **fields}

    def enqueue(self, specs: Iterable[dict[str, Any]]) -> list[str]:
        """Enqueue any number of tasks."""
        batches = chunks(list(specs), TASKS_PER_BATCH_MAX)
        return [task_id for batch in batches for task_id in self.store.enqueue_batch(batch)]

    def ready(self, count: int, label: str = "t", **fields: Any) -> list[str]:
        """Enqueue `count` tasks with the same fields."""
        return self.enqueue(self.spec(task_id, **fields) for task_id in self.names(count, label))

    def claim_all(self) -> list[Lease]:
        """Claim every task that can start."""
        leases: list[Lease] = []
        while batch := self.store.claim_batch(self.queue, "worker", CLAIMS_PER_BATCH_MAX):
            leases += batch
        return leases

    def leased(self, count: int, label: str = "t", **fields: Any) -> list[Lease]:
        """Enqueue and claim `count` tasks."""
        self.ready(count, label, **fields)
        leases = self.claim_all()
        assert len(leases) == count
        return leases

    def submit(self, leases: Sequence[Lease], **fields: Any) -> list[str]:
        """Submit each task's id as its output, and return the ids."""
        for batch in chunks(leases, SUBMITS_PER_BATCH_MAX):
            receipts = self.store.submit_batch([submission(lease, **fields) for lease in batch])
            assert all(isinstance(receipt, Receipt) for receipt in receipts), receipts
        return [lease.task_id for lease in leases]

    def dead(self, count: int) -> list[str]:
        """Create `count` dead tasks."""
        return self.submit(self.leased(count), ok=False, error="failed")

    def counts(self) -> dict[str, int]:
        """The queue's task counts by state, without zeros."""
        return nonzero(**asdict(self.store.counts().queues[self.queue]))

    def each(self, call: Callable[[Any], Any], items: Iterable[Any]) -> list[Any]:
        """Make one call per item. The calls are concurrent, so that they share transactions."""
        with ThreadPoolExecutor(32) as pool:
            return list(pool.map(call, items))


def submission(lease: Lease, **fields: Any) -> dict[str, Any]:
    """An item of `submit_batch` whose output is the task's id."""
    key = f"{lease.task_id}:{lease.fencing_token}"
    item = {"task_id": lease.task_id, "fencing_token": lease.fencing_token, "idempotency_key": key}
    return {**item, "output": lease.task_id, **fields}


def nonzero(**counts: int) -> dict[str, int]:
    """Counts without the zeros."""
    return {state: count for state, count in counts.items() if count}
