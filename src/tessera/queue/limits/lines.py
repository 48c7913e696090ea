"""The waiting line of tasks whose steps need a resource that has a limit across all queues.

A task keeps its *place* in the line while it is suspended, and is *called* (woken) when its turn comes. If it
does not ask again within `CALL_SECONDS`, those behind it may pass. They pass immediately if it is paused.

Why: docs/decisions/applications.md#limits-on-steps
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from types import SimpleNamespace
from typing import Final

from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.limits import PAGE_DEFAULT, SECOND_US
from tessera.queue.limits.rows import Place
from tessera.queue.models import StepUsage
from tessera.queue.rows import TaskRow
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


def front_of_line(tx: Transaction, resource: str) -> list[Place]:
    """Return the first places of a resource's line, in order."""
    return tx.all("line_front", **front_params(resource, tx.now))


def next_call_due(tx: Transaction, task: TaskRow) -> tuple[str | None, float]:
    """Return the resource that a task must ask for next, and the seconds until then."""
    places = tx.all("places_of_task", task_id=task.task_id)
    waiting = (each for each in places if each.is_waiting and each.due_at > _overdue_before(tx))
    place = min(waiting, key=lambda each: each.due_at, default=None)
    return (place.resource, max(0, place.due_at - tx.now) / SECOND_US) if place else (None, 0)


def confirm_uncalled(tx: Transaction, task: TaskRow, seconds: float) -> None:
    """Check that a task, which is being suspended, has not been called since `next_call_due` gave `seconds`."""
    if seconds:
        due_at = tx.now + round(seconds * SECOND_US)
        tx.expect_none("places_due_between", serial=task.serial, after=_overdue_before(tx), before=due_at)


def line_counts(tx: Transaction, queue: int = 0) -> list[StepUsage]:
    """Return the running steps and the waiting tasks of each resource, in one queue or by default in all."""
    rows = tx.all("permit_counts", queue=queue, now=tx.now, overdue=_overdue_before(tx), limit=PAGE_DEFAULT)
    return [StepUsage(row.resource, row.running, row.waiting) for row in rows]


def call_from_lines(tx: Transaction, places: Iterable[Place]) -> None:
    """Notify tasks that their turn has come. One that is about to be suspended continues immediately."""
    if uncalled := [replace(place, due_at=tx.now) for place in places if place.due_at > tx.now]:
        tx.save_any("call_place", uncalled)
        _wake_called(tx, {place.queued_in for place in uncalled if place.queued_in})


def lines_affected_by_pause(tx: Transaction, queues: Collection[int], resource: str = "") -> list[Place]:
    """Return the tasks to `call_from_lines` when `queues`, or a kind or `resource` in them, are about to be paused.

    A line may be relying on a task that the pause stops, so the first task of each kind in each queue asks
    again. Those that are paused do so when the pause ends.
    """
    names = [row.value for row in tx.all("lines_of_queues", queues=json_text(sorted(queues)))]
    return tx.all("first_of_lanes", resources=json_text(names), paused=resource, now=tx.now) if names else []


def next_params(permits: Collection[str], now: int) -> dict[str, object]:
    """Return the parameters of the query `queues_next_in_line`."""
    return dict(permits=json_text(sorted(permits)), now=now, limit=len(permits))


class Returns:
    """Returns permits, and calls one waiting task for each. The constructor only reads.

    The database picks these tasks as it writes, so that concurrent transactions call different ones.
    """

    def __init__(self, tx: Transaction, returned: Sequence[SimpleNamespace]) -> None:
        self._returned = returned
        self._permits = {each.permit: each for each in returned}
        rows = tx.all("queues_next_in_line", **next_params(self._permits, tx.now))
        self._queues = {row.value for row in rows}

    def write(self, tx: Transaction) -> None:
        """End the permits, and wake the tasks. A step that never started leaves its line instead."""
        tx.save_any("withdraw_place", self._returned)
        tx.save_any("call_next", list(self._permits.values()))
        tx.save_any("end_permit", self._returned)
        _wake_called(tx, self._queues)


def _wake_called(tx: Transaction, queues: Iterable[int]) -> None:
    tx.save_any("wake_called", [SimpleNamespace(now=tx.now)])
    for queue in queues:
        tx.alarm(queue, tx.now)
        tx.ready(queue)
