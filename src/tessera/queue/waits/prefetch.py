"""Predict the queries of `update_waits`, so that it holds its locks on PostgreSQL for few round trips.

`calls` is a batch of (caller, request) pairs. `planner.read` describes a query that the engine sends in
advance, and `planner.recall` returns a cached result, or None.
"""

from __future__ import annotations

from collections.abc import Iterator

from tessera.core.canonical_json import json_text
from tessera.queue.limits.prefetch import budget_reads
from tessera.queue.rows import TaskRow
from tessera.queue.waits.models import UpdateWaits
from tessera.storage.hints import Calls, Hints, Planner, Read


def _reads(planner: Planner, operation: str, calls: Calls) -> Iterator[Read]:
    _, request = calls[0]
    if not isinstance(request, UpdateWaits):
        return
    if task_ids := {child.task_id for child in request.children if child.task_id}:
        yield planner.read("tasks_named", task_ids=json_text(sorted(task_ids)))
        yield planner.read("traceparent_of", task_id=request.task_id)
    if request.await_limit:
        yield planner.read("places_of_task", task_id=request.task_id)
    task: TaskRow | None = planner.recall("task_named", task_id=request.task_id)
    if task is None:
        return
    if groups := {*request.groups, *request.cancel}:
        yield planner.read("members_of_groups", serial=task.serial, names=json_text(sorted(groups)))
    if request.suspend:
        yield planner.read("jobs_running", serials=json_text([task.serial]))
    if request.await_budget:
        yield from budget_reads(planner, task)


POSTGRES = Hints(prefetch=(_reads,))
