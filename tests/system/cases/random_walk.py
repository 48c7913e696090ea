"""A random sequence of operations and crashes, and the invariants that must hold after each step."""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.system.cases.crashable_store import CrashableStore
from tests.system.cases.races import attempt

# Each query finds violations of one invariant, so it must return no rows.
MUST_BE_EMPTY = {
    "a lease without a leased task": """
        select h.serial from leases h left join tasks t on t.serial = h.serial
        where t.state is not 1 or t.fencing_token <> h.fencing_token or t.queue <> h.queue""",
    "a leased task without its lease": """
        select serial from tasks where state = 1 and serial not in (select serial from leases)""",
    "a wait without a reason, or a reason without a wait": """
        select serial from tasks where (state = 2) <> (wait_reason is not null)""",
    "a parent with a wrong count of pending children": """
        select p.serial from tasks p where p.state = 2 and p.wait_reason = 0 and p.pending_children <>
          (select count(*) from tasks c where c.parent = p.serial and c.state < 3)""",
    "a dependent with a wrong count of pending dependencies": """
        select t.serial from tasks t where t.state = 2 and t.wait_reason = 1 and t.pending_deps <>
          (select count(*) from task_deps d join tasks o on o.serial = d.dependency
           where d.dependent = t.serial and o.state < 3)""",
    "a waiting task with nothing pending": """
        select serial from tasks
        where state = 2 and wait_reason < 2 and pending_children + pending_deps = 0""",
    "a due time on a task that is neither ready nor waiting": """
        select serial from tasks where due is not null and state not in (0, 2)""",
    "claims that differ from the token": """
        select t.serial from tasks t where t.fencing_token <> t.attempts or t.attempts <>
          (select count(*) from events e where e.task_id = t.task_id and e.type = 2)""",
    "a dead task without its tombstone, or a tombstone without a dead task": """
        select task_id from tasks where (state = 4) <> (task_id in (select key from records))""",
    "counts that differ from the tasks": """
        select queue from counts c where c.ready <>
          (select count(*) from tasks t where t.queue = c.queue and t.state = 0) or c.leased <>
          (select count(*) from tasks t where t.queue = c.queue and t.state = 1) or c.waiting <>
          (select count(*) from tasks t where t.queue = c.queue and t.state = 2) or c.done <>
          (select count(*) from tasks t where t.queue = c.queue and t.state = 3) or c.dead <>
          (select count(*) from tasks t where t.queue = c.queue and t.state = 4) or c.cancelled <>
          (select count(*) from tasks t where t.queue = c.queue and t.state = 5)""",
}


def assert_invariants(path: Path) -> None:
    """Assert that no query in `MUST_BE_EMPTY` finds a violation."""
    with closing(open_sqlite(path, read_only=True)) as file:
        for violation, query in MUST_BE_EMPTY.items():
            assert file.execute(query).fetchall() == [], violation


class RandomWalk:
    """Runs random operations, any of which may be rejected or interrupted by a crash."""

    def __init__(self, harness: StoreHarness, seed: int) -> None:
        self.harness = harness
        self.crashable = CrashableStore(harness)
        self.rng = random.Random(seed)
        self.ids: list[str] = []
        self.held: list[tuple[str, int]] = []

    def step(self) -> None:
        """Run one random operation. One step in ten is set to crash."""
        action = self.rng.choice(self._actions())
        if self.rng.random() < 0.1:
            self.crashable.crash_during(action, self.rng.randint(1, 5))
        else:
            attempt(action)

    def _actions(self) -> list[Callable[[], Any]]:
        store = self.harness.store
        rng = self.rng
        task_id, token = rng.choice(self.held or [("none", 1)])
        any_id = rng.choice(self.ids or ["none"])
        name = self.harness.name
        return [
            self._enqueue,
            self._enqueue,
            self._claim,
            self._claim,
            self._claim,
            lambda: store.heartbeat(task_id, token),
            lambda: store.submit(task_id, token, 1, name("i")),
            lambda: store.submit(task_id, token, 1, name("i"), ok=False, error="e"),
            lambda: self.ids.extend(store.split(task_id, token, self._children())),
            lambda: store.park(task_id, token, "r", rng.choice([None, 3])),
            lambda: store.release(task_id, token, rng.choice([0, 2])),
            lambda: store.resume(any_id, 1),
            lambda: store.cancel(any_id, "r"),
            lambda: self.ids.append(store.requeue(any_id)),
            store.reap,
            lambda: self.harness.world.pass_seconds(rng.choice([0.5, 2, 6, 11])),
            lambda: store.define_queue("q", max_attempts=rng.randint(1, 3), paused=rng.random() < 0.1),
        ]

    def _enqueue(self) -> None:
        depends_on = self.rng.sample(self.ids, min(len(self.ids), self.rng.randint(0, 2)))
        delay = self.rng.choice([0, 0, 0, 2])
        task_id = self.harness.name("t")
        self.ids.append(task_id)
        self.harness.enqueue(task_id=task_id, depends_on=depends_on, delay_seconds=delay)

    def _claim(self) -> None:
        lease = self.harness.store.claim("q", "w")
        if lease is not None:
            self.held = [*self.held[-5:], (lease.task_id, lease.fencing_token)]

    def _children(self) -> list[dict[str, Any]]:
        return [{"brief": {}, "after": [0] if n and self.rng.random() < 0.3 else []} for n in range(3)]
