"""Retry tasks that were lost together apart, so that only the task that crashes its worker dies.

A *suspect* is a task that has made no progress since its lease expired. The more often it was lost, the fewer
suspects may share its worker. This applies only to workers that have called `announce_worker`.

Why: docs/decisions/leases-and-claims.md#suspects-are-retried-apart
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct, field

from tessera.queue.leasing import lapses
from tessera.queue.rows import HeldSuspect, TaskRow
from tessera.storage.port import Transaction

SUSPECT_SLOT_DIVISORS: Final = {1: 2, 2: 8}  # by crashes: such tasks may fill 1/n of a worker's slots


class _Suspect(Struct, frozen=True):
    crashes: int
    is_last_chance: bool
    has_outlived: bool  # it has run twice as long as the lease that it lost


class Suspects(Struct):
    """Decides which suspects each worker may take, for all the claims in one transaction."""

    tx: Transaction
    _workers: dict[str, tuple[int | None, dict[int, _Suspect]]] = field(default_factory=dict)

    def admit(self, worker: str, task: TaskRow) -> bool:
        """Return True if `worker` may run `task` beside the tasks that it holds or was already offered."""
        if worker not in self._workers:
            slots = self.tx.one("slots_of_worker", worker=worker).value
            rows = self.tx.all("suspects_of_worker", worker=worker, now=self.tx.now) if slots else []
            self._workers[worker] = slots, {row.serial: self._suspect(row) for row in rows}
        (slots, held) = self._workers[worker]
        new = self._suspect(task)
        if not slots or not new.crashes or task.serial in held:
            return True
        others = [
            each
            for each in held.values()
            if each.crashes and (new.is_last_chance or each.is_last_chance or not each.has_outlived)
        ]
        is_full = new.is_last_chance or len(others) * SUSPECT_SLOT_DIVISORS.get(new.crashes, slots) >= slots
        if any(is_full or each.is_last_chance or each.crashes != new.crashes for each in others):
            return False
        held[task.serial] = new
        return True

    def _suspect(self, task: TaskRow | HeldSuspect) -> _Suspect:
        lapse = lapses.read_lapse(task.lapse)
        now = self.tx.now
        return _Suspect(
            lapse.crashes,
            lapses.is_last_chance(self.tx.one("queue_numbered", queue=task.queue), lapse, task.failures),
            now - (task.claimed_at or now) > 2 * (lapse.expires_at - lapse.claimed_at),
        )
