"""Attach a request's trace context to the tasks it enqueues."""

from __future__ import annotations

from msgspec import structs

from tessera.core.models import Model
from tessera.queue.models import TaskBatch


def of_tasks(request: Model, traceparent: str | None) -> Model:
    """Return a request that creates tasks, with `traceparent` set on every task that lacks one.

    Requests of other types are returned unchanged.
    """
    if traceparent is None:
        return request
    match request:
        case Model() if getattr(request, "traceparent", "") is None:  # it has the field, which is not set
            return structs.replace(request, traceparent=traceparent)
        case TaskBatch():
            tasks = [
                task if task.traceparent is not None else structs.replace(task, traceparent=traceparent)
                for task in request.tasks
            ]
            return structs.replace(request, tasks=tasks)
        case _:
            return request
