"""The line of tasks whose steps wait for a shared limit.

A task keeps its place while it is suspended, and is called (woken) when its turn comes. If it does not ask
again within `CALL_SECONDS`, those behind it may pass.

Why: docs/decisions/applications.md#limits-on-steps
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from tessera.core.limits import PAGE_DEFAULT, SECOND_US
from tessera.features.queue.limits.rows import Place
from tessera.features.queue.models import StepUsage
from tessera.features.queue.rows import TaskRow
from tessera.features.queue.state import tasks
from tessera.features.queue.waits import suspensions, wakes
from tessera.storage.port import Transaction

CALL_SECONDS: Final = 5
CALL_US: Final = CALL_SECONDS * SECOND_US
FRONT_TASKS_MAX: Final = 50  # no request reads more of a line


def _overdue_before(tx: Transaction) -> int:
    """Return the time before which a task must have been due to no longer hold up its line."""
    return tx.now - CALL_US


def front_params(resource: str, now: int) -> dict[str, object]:
    """Return the parameters of the query `line_front`."""
    return dict(resource=resource, now=now, call_us=CALL_US, limit=FRONT_TASKS_MAX)


def front(tx: Transaction, resource: str) -> list[Place]:
    """Return the first places of a resource's line, in order."""
    return tx.all("line_front", **front_params(resource, tx.now))


def next_due(tx: Transaction, task: TaskRow) -> tuple[str | None, float]:
    """Return the resource that a task must ask for next, and the seconds until then."""
    places = tx.all("places_of_task", task_id=task.task_id)
    waiting = (each for each in places if each.is_waiting and each.due_at > _overdue_before(tx))
    place = min(waiting, key=lambda each: each.due_at, default=None)
    return (place.resource, max(0, place.due_at - tx.now) / SECOND_US) if place else (None, 0)


def counts(tx: Transaction, queue: int = 0) -> list[StepUsage]:
    """Return the running steps and the waiting tasks of each resource, in one queue or by default in all."""
    rows = tx.all("permit_counts", queue=queue, now=tx.now, overdue=_overdue_before(tx), limit=PAGE_DEFAULT)
    return [StepUsage(row.resource, row.running, row.waiting) for row in rows]


class Calls:
    """Notifies tasks that their turn has come. The constructor only reads."""

    def __init__(self, tx: Transaction, places: Iterable[Place]) -> None:
        self._places = [replace(place, due_at=tx.now) for place in places if place.due_at > tx.now]
        waits = suspensions.of_tasks(tx, {place.serial for place in self._places}).values()
        self._suspended = tasks.numbered(tx, (row.serial for row in waits if suspensions.limit_of(row)))

    def write(self, tx: Transaction, key_id: str | None) -> None:
        """Wake the tasks. One that is about to be suspended continues immediately."""
        if self._places:
            tx.save_any("call_place", self._places)
        for task in self._suspended.values():
            wakes.wake(tx, task, key_id)
