"""A private queue in a shared store, with helpers for the lock tests."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

import pytest

from tessera import Tessera
from tessera.queue.models import Lease
from tessera.testing import World

on_every_engine = pytest.mark.parametrize("scene", ["sqlite", "postgres", "d1"], indirect=True)


@dataclass
class Scene:
    """A queue with one-hour leases, whose tasks are identified by short names."""

    engine: str
    store: Tessera
    world: World
    queue: str
    leases: dict[str, Lease] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.store.define_queue(
            self.queue,
            lease_seconds=3_600,
            heartbeat_seconds=600,
            miss_limit=6,
            backoff_base_seconds=0,
            max_attempts=20,
        )

    def id(self, name: str) -> str:
        """Return the id of a task."""
        return f"{self.queue}-{name}"

    def spec(self, name: str, **fields: Any) -> dict[str, Any]:
        """Return the request that enqueues a task."""
        return {"queue": self.queue, "kind": "k", "brief": {}, "task_id": self.id(name), **fields}

    def put(self, name: str, **fields: Any) -> None:
        """Enqueue a task that is older than the next one."""
        self.put_all([self.spec(name, **fields)])

    def put_all(self, specs: list[dict[str, Any]]) -> None:
        """Enqueue any number of tasks."""
        for first in range(0, len(specs), 1_000):
            self.store.enqueue_batch(specs[first : first + 1_000])
        self.world.pass_seconds(0.001)

    def claim(self, limit: int = 1, **filters: Any) -> list[str]:
        """Claim once, and return the names of the tasks."""
        leases = self.store.claim_batch(self.queue, "w", limit, **filters)
        names = [lease.task_id.removeprefix(self.id("")) for lease in leases]
        self.leases.update(zip(names, leases, strict=True))
        return names

    def claim_all(self, **filters: Any) -> list[str]:
        """Claim one task after the other until none may start."""
        names = []
        while found := self.claim(**filters):
            names += found
        return names

    def finish(self, *names: str) -> None:
        """Submit the results of some leased tasks."""
        for name in names:
            lease = self.leases.pop(name)
            self.store.submit(lease.task_id, lease.fencing_token, None, lease.task_id)

    def held_back(self) -> int:
        """Return the number of tasks that are held back."""
        return self.store.backlog(self.queue).held_back
