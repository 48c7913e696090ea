"""The harness for operation tests: a store with a simulated clock, and shortcuts for common steps."""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import Any

import tessera
from tessera.core.timestamps import rfc3339
from tessera.library import Tessera
from tessera.queue.models import Event, Lease, QueueCounts, TaskView
from tessera.testing import World

SECOND_US = 1_000_000
# Ten-second leases that need no heartbeat, and retries without backoff.
SETTINGS = {"heartbeat_seconds": 10, "miss_limit": 1, "lease_seconds": 10, "backoff_base_seconds": 0}
LAPSE = 10.0  # seconds until such a lease has just expired


@dataclass
class StoreHarness:
    """A store with the queue `q`, its simulated clock (`world`) and the path of its file."""

    world: World
    path: Path
    store: Tessera
    _numbers: Any = field(default_factory=lambda: count(1))

    @classmethod
    def at(cls, path: Path) -> StoreHarness:
        """Open the store at `path` with a new simulated clock. A new store gets the queue `q`."""
        world, new = World(), not path.exists()
        harness = cls(world, path, tessera.open(str(path), runtime=world.runtime()))
        if new:
            harness.queue("q")
        return harness

    def raw(self, operation: str, body: bytes) -> Any:
        """Call an operation with a raw JSON body, bypassing the library's request building."""
        return self.store._transport.call(operation, body)

    def reopened(self) -> Tessera:
        """Close the store, open it again and return it."""
        self.store.close()
        self.store = tessera.open(str(self.path), runtime=self.world.runtime())
        return self.store

    def beside(self) -> Tessera:
        """Open a second connection to the store, as another process would."""
        return tessera.open(str(self.path), runtime=self.world.runtime())

    def name(self, word: str = "n") -> str:
        """Return a unique name that starts with `word`."""
        return f"{word}-{next(self._numbers)}"

    def queue(self, name: str, **settings: Any) -> str:
        """Define a queue with short leases, overridden by `settings`, and return its name."""
        self.store.define_queue(name, **{**SETTINGS, **settings})
        return name

    def enqueue(self, queue: str = "q", **fields: Any) -> str:
        """Enqueue a task, with a default kind and brief, and return its id."""
        return self.store.enqueue(**{"queue": queue, "kind": "k", "brief": {"for": queue}, **fields})

    def claim(self, queue: str = "q", worker: str = "w", **filters: Any) -> Lease:
        """Claim a task and return the lease. Fails if there is nothing to claim."""
        lease = self.store.claim(queue, worker, **filters)
        assert lease is not None, f"nothing to claim in {queue}"
        return lease

    def leased(self, queue: str = "q", **fields: Any) -> Lease:
        """Enqueue a task and claim it. No other task may be ready in the queue."""
        task_id = self.enqueue(queue, **fields)
        lease = self.claim(queue)
        assert lease.task_id == task_id
        return lease

    def ok(self, lease: Lease, output: Any = None, **options: Any) -> None:
        """Submit a successful result."""
        self.store.submit(lease.task_id, lease.fencing_token, output, self.name("ok"), **options)

    def fail(self, lease: Lease, error: str = "it failed") -> None:
        """Submit a failure."""
        self.store.submit(lease.task_id, lease.fencing_token, None, self.name("fail"), ok=False, error=error)

    def parked(self, queue: str = "q", **options: Any) -> TaskView:
        """Enqueue, claim and park a task."""
        lease = self.leased(
            queue, **{name: options.pop(name) for name in ("effect_class",) if name in options}
        )
        return self.store.park(
            lease.task_id, lease.fencing_token, **{"reason": "waiting for input", **options}
        )

    def dead(self, queue: str = "q", **fields: Any) -> str:
        """Enqueue a task and fail it until it is dead. The queue must retry without backoff."""
        task_id = self.enqueue(queue, **fields)
        while self.state(task_id) != "dead":
            self.fail(self.claim(queue))
        return task_id

    def state(self, task_id: str) -> str:
        """Return a task's state."""
        return self.store.task(task_id).state

    def counts(self, queue: str = "q") -> QueueCounts:
        """Return a queue's counts, after checking them against a recount."""
        counts = self.store.counts(recount=True)
        assert counts.agree
        return counts.queues[queue]

    def key(self, **grant: Any) -> Tessera:
        """Issue an API key and return the store authenticated with it."""
        return self.store.as_key(self.store.issue_key(**grant).key)

    def key_id(self) -> str:
        """Return the id of the most recently issued key."""
        return self.store.keys()[-1].key_id

    def seq(self) -> int:
        """Return the sequence number of the last event, or 0 if there is none."""
        return max((event.seq for event in self.log()), default=0)

    def log(self, after: int = 0, task_id: str | None = None) -> list[Event]:
        """Return the events after the sequence number `after`, optionally for one task only."""
        events: list[Event] = []
        while page := self.store.events(after=after, limit=10_000):
            events += [event for event in page if task_id is None or event.task_id == task_id]
            after = page[-1].seq
        return events

    def story(self, task_id: str) -> list[str]:
        """Return the types of a task's events, in order."""
        return [event.type for event in self.log(task_id=task_id)]

    def after(self, seconds: float) -> str:
        """Return the RFC 3339 timestamp for `seconds` from now on the simulated clock."""
        return rfc3339(self.world.now_us + int(seconds * SECOND_US))

    def now(self) -> str:
        """Return the simulated clock's time as an RFC 3339 timestamp."""
        return self.after(0)
