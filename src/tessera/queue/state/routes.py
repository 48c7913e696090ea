"""Hand an unfinished task on to other workers, without ending it.

A *routed* task stays in its queue, but only a worker with the route's address can claim it. Its `uses` column
then names only that address, so it holds no locks, and its own resources are kept in `own_uses`. Its queue's
limits and its budget do not hold it back.

Why: docs/decisions/leases-and-claims.md#a-task-can-be-routed
"""

from __future__ import annotations

from typing import Final, TypeVar

from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.queue.limits import resources
from tessera.queue.rows import TaskRow
from tessera.queue.state.transitions import NewTask

NO_USES: Final = "[]"
AnyTask = TypeVar("AnyTask", TaskRow, NewTask)


def route_of(task: TaskRow) -> str | None:
    """Return the address to which a task is routed, or None."""
    return None if task.own_uses is None else resources.recipient_in(task.uses or "")


def own_uses(task: TaskRow | NewTask) -> str | None:
    """Return the `uses` column that a task has when it is not routed."""
    if task.own_uses is None:
        return task.uses
    return None if task.own_uses == NO_USES else task.own_uses


def routed(task: AnyTask, address: str) -> AnyTask:
    """Return a task as routed to `address`."""
    return replace(task, uses=uses_for(address), own_uses=own_uses(task) or NO_USES)


def uses_for(address: str) -> str:
    """Return the `uses` column of a task that is routed to `address`."""
    return json_text([resources.RECIPIENT_ENTRY_PREFIX + address])
