"""Decide which expired tasks and outputs must stay because a workflow still needs them.

Why: docs/decisions/retention.md#retention-never-changes-what-a-requeue-does
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from tessera.core.canonical_json import json_text
from tessera.core.states import CANCELLED, DEAD, ENDED
from tessera.lineage.lineages import Lineages
from tessera.retention import sweeps
from tessera.retention.rows import EndedTask, Waiting
from tessera.retention.sweeps import Sweep
from tessera.storage.port import Transaction


class Needs:
    """What other tasks need of the ended tasks that one sweep is about to remove."""

    def __init__(self, tx: Transaction, sweep: Sweep) -> None:
        self._tx, self._sweep = tx, sweep
        self.lineages = Lineages(tx)
        terms = sweeps.terms(tx)
        # By queue: tasks that ended up to this instant have expired.
        self.cutoffs = {
            queue.queue: tx.now - keep_us
            for queue in tx.all("all_queues")
            if (keep_us := terms.of("tasks", queue.name)) is not None
        }

    def outputs(self, tasks: Sequence[EndedTask]) -> set[int]:
        """Return the serials of the tasks whose outcome a parent or dependent may still be given."""
        lineages = self.lineages
        lineages.load(task.serial for task in tasks)
        serials = sorted({one for task in tasks for one in lineages.serials(task.serial)})
        waiting: list[Waiting] = self._tx.all("still_waiting", serials=json_text(serials)) if serials else []
        needed = {lineages.origin(one.serial) for one in waiting if self._may_run(one)}
        return {task.serial for task in tasks if lineages.origin(task.serial) in needed}

    def tasks(self, tasks: Sequence[EndedTask]) -> set[int]:
        """Return the serials of the tasks that cannot be removed yet."""
        if not tasks:
            return set()
        needed = self.outputs(tasks)
        serials = json_text([task.serial for task in tasks])
        referenced = {
            row.value for row in self._tx.all("tasks_referenced", serials=serials, now=self._tx.now)
        }
        for task in tasks:
            if task.serial in referenced or any(
                one.state not in ENDED or not self._has_expired(one.queue, one.updated_at)
                for one in self.lineages.members(task.serial)
            ):
                needed.add(task.serial)
        return needed

    def resolves_remaining_task(self, serial: int, removed: Collection[int]) -> bool:
        """Return whether removing a task would make an earlier one of its lineage look unfinished again."""
        members = self.lineages.members(serial)
        last = max((one.serial for one in members if one.state != CANCELLED), default=None)
        return serial == last and any(one.serial < serial and one.serial not in removed for one in members)

    def _may_run(self, waiter: Waiting) -> bool:
        if waiter.state not in ENDED or waiter.updated_at > self._sweep.cutoff(self._tx.now):
            return True
        is_unresolved = waiter.state == DEAD and not waiter.is_dismissed
        return is_unresolved and not self._has_expired(waiter.queue, waiter.updated_at)

    def _has_expired(self, queue: int, ended_at: int) -> bool:
        return queue in self.cutoffs and ended_at <= self.cutoffs[queue]
