"""Predict the queries of a step's operations, so that PostgreSQL runs them in the round trip that locks.

`calls` is a batch of (caller, request) pairs. `planner.read` describes a query, and `planner.recall` returns
a cached result, or None. The queries are those of `metering.py` and `recorded_steps.py`. The server supplies
the time, so `now` is 0 here.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tessera.core.canonical_json import json_text
from tessera.queue.limits import permits, resources, shared_usage
from tessera.queue.limits.rules import shared_rule
from tessera.queue.rows import TaskRow
from tessera.queue.steps.metering import costs_of, job_ids
from tessera.queue.steps.models import RecordCosts, RecordSteps, StartStep
from tessera.storage.hints import Calls, Hints, Planner, Read


def _reads(planner: Planner, operation: str, calls: Calls) -> Iterator[Read]:
    requests = [request for _, request in calls]
    if operation in ("record_steps", "record_costs"):
        yield from _record_reads(planner, requests)
    elif operation == "start_step":
        yield from _limit_reads(planner, requests)
        for request in requests:
            yield from _start_reads(planner, request)


def _record_reads(planner: Planner, requests: Sequence[RecordSteps | RecordCosts]) -> Iterator[Read]:
    for request in requests:
        if isinstance(request, RecordSteps):
            keys = json_text([step.key for step in request.steps])
            yield planner.read("steps_keyed", task_id=request.task_id, keys=keys)
        if ids := job_ids(request.task_id, costs_of(request)):
            yield planner.read("jobs_among", job_ids=json_text([*ids.values()]))
    if permits := {cost.permit for request in requests for cost in costs_of(request) if cost.permit}:
        yield planner.read("queues_next_in_line", **shared_usage.next_params(permits, now=0))


def _limit_reads(planner: Planner, requests: Sequence[StartStep]) -> Iterator[Read]:
    rules = planner.recall("shared_rules")
    for name, wanted in permits.demand(request.uses for request in requests).items():
        if rules and (rule := shared_rule(rules.value, name)):
            yield planner.read("contended_usage", **permits.usage_params(name, rule, wanted, now=0))
        # In this order, a step that starts meanwhile does not count as both waiting and running.
        yield planner.read("line_front", **shared_usage.front_params(name, now=0))


def _start_reads(planner: Planner, request: StartStep) -> Iterator[Read]:
    task: TaskRow | None = planner.recall("task_named", task_id=request.task_id)
    if task is None or task.budget or task.labels:
        yield planner.read("budgets_to_review", task_id=request.task_id)
    if request.uses:
        yield planner.read("resources_of_permit", permit=request.permit)
        yield planner.read("places_of_task", task_id=request.task_id)
    if task is None:
        return
    for name in request.uses:
        yield planner.read(
            "last_turn_of_tenant", resource=name, tenant=resources.tenant_of(task, request.uses)
        )


POSTGRES = Hints(prefetch=(_reads,))
