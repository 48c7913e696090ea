"""A random workload that checks the limits of its queue."""

from __future__ import annotations

import random
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from tessera.core.errors import InvalidState, StaleLease
from tessera.queue.models import Lease


class Chance:
    """A random workload on a limited queue.

    After each claim, it checks that no limit is exceeded and that no startable task is left waiting.
    """

    LIMITS = {"account:a": 1, "account:b": 2}

    def __init__(self, store: Any, pass_seconds: Any, seed: int) -> None:
        self.store = store
        self.pass_seconds = pass_seconds
        self.random = random.Random(seed)
        self.uses: dict[str, tuple[str, list[str], list[str]]] = {}  # kind, uses, alone
        self.leases: dict[str, int] = {}
        store.define_limit("q", resource="account:a", at_once=1)
        store.define_limit("q", resource="account:b", at_once=2)
        store.define_limit("q", kind="k1", at_once=2)

    def live(self, steps: int) -> None:
        """Run a number of random steps."""
        acts = [self.enqueue, self.enqueue, self.claim, self.claim, self.end, self.wait]
        for _ in range(steps):
            self.random.choice(acts)()
        assert self.uses

    def enqueue(self) -> None:
        """Enqueue a task with random resources, or none."""
        chance = self.random
        kind = chance.choice(["k0", "k1"])
        uses = chance.sample(["account:a", "account:b", "account:c"], chance.choice([0, 1, 1, 2]))
        alone = chance.sample(["p", "p/x", "p/y", "p/x/1"], chance.choice([0, 0, 1]))
        task_id = self.store.enqueue(
            queue="q",
            kind=kind,
            brief={},
            uses=uses,
            alone=alone,
            priority=chance.choice([0, 0, 1]),
            delay_seconds=chance.choice([0, 0, 0, 3]),
        )
        self.uses[task_id] = kind, uses, alone

    def claim(self) -> None:
        """Claim one or several tasks, optionally filtered by kind."""
        kinds = self.random.choice([None, None, ["k0"], ["k1"]])
        limit = self.random.choice([1, 1, 3])
        if limit == 1:
            one: Lease | None = self.store.claim("q", "w", kinds)
            found = [] if one is None else [one]
        else:
            found = self.store.claim_batch("q", "w", limit, kinds)
        leased = {task.task_id for task in self.store.tasks(state="leased", limit=1_000).tasks}
        others = leased - {lease.task_id for lease in found}
        for lease in found:
            assert self.fits(lease.task_id, others), (self.uses[lease.task_id], others)
            others.add(lease.task_id)
            self.leases[lease.task_id] = lease.fencing_token
        if not found:
            ready = [task for task in self.store.tasks(state="ready", limit=1_000).tasks if self.is_due(task)]
            wanted = [task.task_id for task in ready if kinds is None or task.kind in kinds]
            ranked = [
                task.task_id for task in sorted(ready, key=lambda t: (-t.priority, t.created_at, t.task_id))
            ]
            in_vain = [
                (one, self.uses[one])
                for one in wanted
                if self.fits(one, leased) and not self.overlaps(one, ranked[: ranked.index(one)])
            ]
            assert not in_vain, ([self.uses[one] for one in leased], in_vain)

    def is_due(self, task: Any) -> bool:
        """Return True if a ready task's delay has elapsed."""
        return task.not_before is None or task.not_before <= self.store.counts().as_of

    def fits(self, task_id: str, leased: set[str]) -> bool:
        """Return True if a task may be leased alongside the given ones."""
        kind, uses, _ = self.uses[task_id]
        others = [self.uses[one] for one in leased]
        if kind == "k1" and sum(other[0] == "k1" for other in others) >= 2:
            return False
        for name in uses:
            if sum(name in other[1] for other in others) >= self.LIMITS.get(name, 99):
                return False
        return not self.overlaps(task_id, leased)

    def overlaps(self, task_id: str, others: Iterable[str]) -> bool:
        """Return True if a task's locks conflict with those of the given tasks."""
        taken = [place for other in others for place in self.uses[other][2]]
        return any(
            place == one or place.startswith(one + "/") or one.startswith(place + "/")
            for place in self.uses[task_id][2]
            for one in taken
        )

    def end(self) -> None:
        """End a random lease."""
        if not self.leases:
            return
        task_id = self.random.choice(sorted(self.leases))
        token = self.leases.pop(task_id)
        with suppress(StaleLease, InvalidState):  # the lease may have expired
            self.end_one(task_id, token)

    def end_one(self, task_id: str, token: int) -> None:
        """End a lease with a randomly chosen operation."""
        match self.random.randrange(6):
            case 0:
                self.store.release(task_id, token, self.random.choice([0, 2]))
            case 1:
                self.store.cancel(task_id, "enough")
                with suppress(StaleLease):  # its worker has stopped
                    self.store.release(task_id, token)
            case 2:
                self.store.submit(task_id, token, None, f"{task_id}:{token}", ok=False)
            case 3:
                self.store.park(task_id, token, "why?", 2)
            case _:
                self.store.submit(task_id, token, None, f"{task_id}:{token}")

    def wait(self) -> None:
        """Advance the clock so that delays end and leases expire."""
        self.pass_seconds(self.random.choice([0.5, 1, 4]))
