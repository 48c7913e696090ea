"""Predict which transactions need the lock on shared limits, so that PostgreSQL takes it before any row.

Its holder locks the tasks that it wakes. Asking for it while holding a task could therefore deadlock.
"""

from __future__ import annotations

from typing import Any

from tessera.storage.hints import Hints, Locks, Planner


def _needs_lock(planner: Planner, operation: str, request: Any) -> bool:
    match operation:
        case "start_step":
            return bool(request.uses)
        case "record_steps":
            return any(step.permit for step in request.steps)
        case "record_costs":
            return any(cost.permit for cost in request.costs)
        case "update_waits":  # or else a task could miss a call that comes while it is being suspended
            return bool(request.await_limit)
        case "submit_and_claim" if request.limit:
            rules = planner.recall("shared_rules")
            queues = (
                planner.recall("queue_named", name=name) for name in (request.queue, *(request.queues or ()))
            )
            return bool(rules and rules.value != "[]" and any(queue and queue.limited for queue in queues))
    return False


def _lock_parent(locks: Locks, operation: str, request: Any) -> None:
    if operation == "update_waits" and request.await_budget:  # the parent gets a workflow's question
        locks.ending.add(request.task_id)


POSTGRES = Hints(locks=(_lock_parent,), first_locks={"lock_shared_limits": _needs_lock})
