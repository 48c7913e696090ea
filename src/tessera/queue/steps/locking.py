"""Declare how the PostgreSQL and D1 engines run the operations of a durable task's steps.

The engines find the constants `POSTGRES` and `D1` by name, and `storage/hints.py` explains their fields. Most
locks here protect budgets and *permits*, each of which counts one running step against a resource's limit.
"""

from __future__ import annotations

from collections.abc import Iterator

from tessera.queue.limits.locking import SHARED_RULES, charge_locks
from tessera.queue.steps.metering import costs_of, has_amount
from tessera.queue.steps.models import RecordCosts, RecordSteps, StartStep
from tessera.queue.transcripts.rows import Relative
from tessera.storage.hints import Hints, Kind, Lock, Locks, Planner

_POOLS = dict.fromkeys(("record_steps", "record_costs", "start_step", "append_streams"), "holding")


def _start_locks(request: StartStep) -> Iterator[Lock]:
    for name in request.uses:
        yield from (SHARED_RULES, Lock(Kind.PERMITS, ("resource", name)))


def _record_locks(request: RecordSteps | RecordCosts) -> Iterator[Lock]:
    for cost in costs_of(request):
        if has_amount(cost):
            yield Lock(Kind.BUDGET_FLAGS, (request.task_id,))
        if cost.permit:
            yield from (SHARED_RULES, Lock(Kind.PERMITS, ("permit", cost.permit)))
            yield Lock(Kind.PERMITS, ("task", request.task_id))
    if isinstance(request, RecordCosts) and request.hold:
        yield from (SHARED_RULES, Lock(Kind.PERMITS, ("permit", request.hold)))


def _lock_budgets(locks: Locks, planner: Planner, operation: str, request: object) -> None:
    """If a transaction charges a cost and uses permits, add the budget locks that must be taken first."""
    is_charge = isinstance(request, RecordSteps | RecordCosts) and any(map(has_amount, costs_of(request)))
    if is_charge and SHARED_RULES in locks.others:
        locks.others.update(lock for lock in charge_locks(request) if lock.kind < Kind.PERMITS)


def _lock_ancestors(locks: Locks, planner: Planner, operation: str, request: object) -> None:
    """Lock the ancestors of a task that appends to its stream, because their streams link to it."""
    steps = request.steps if isinstance(request, RecordSteps) else ()
    if operation == "append_streams" or any(step.stream_end for step in steps):
        locks.ancestors = True


POSTGRES = Hints(
    locks=(_lock_budgets, _lock_ancestors),
    request_locks={"start_step": _start_locks, "record_steps": _record_locks, "record_costs": _record_locks},
    locked_rows=(Relative,),
    deferred_locks=frozenset({Kind.PERMITS}),
    # After another operation's writes, a start would read while the limit is locked.
    pools=_POOLS | {"start_step": "admitting"},
    optimistic={
        "start_step": lambda request: not (request.budget_usd or request.budget_tokens),
        "record_steps": lambda request: not any(step.blobs for step in request.steps),
    },
    optimistic_writes=frozenset({"insert_step", "insert_job", "charge_budget", "charge_named_budgets"})
    | {"insert_permit", "end_permit", "forget_permits", "withdraw_place", "call_next", "wake_called"},
    assumed_empty=frozenset({"steps_keyed", "jobs_among", "resources_of_permit", "queues_next_in_line"}),
    checked_empty=frozenset({"budgets_to_review", "contended_usage", "places_of_task", "line_front"}),
)
D1 = Hints(pools=_POOLS)
