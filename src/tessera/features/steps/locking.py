"""How the PostgreSQL and D1 engines run the operations of a step."""

from __future__ import annotations

from collections.abc import Iterator

from tessera.features.queue.limits.locking import SHARED_RULES, charge_locks
from tessera.features.steps.charges import costs_of, job_ids
from tessera.features.steps.models import RecordCosts, RecordSteps, StartStep
from tessera.features.transcripts.rows import Relative
from tessera.storage.hints import Hints, Planner
from tessera.storage.lock_order import Kind, Lock, Locks

_POOLS = dict.fromkeys(("record_steps", "record_costs", "start_step", "append_streams"), "holding")


def _start_locks(request: StartStep) -> Iterator[Lock]:
    for name in request.uses:
        yield from (SHARED_RULES, Lock(Kind.PERMITS, ("resource", name)))


def _return_locks(request: RecordSteps | RecordCosts) -> Iterator[Lock]:
    """Lock the resources of returned permits, so that no task joins a line unseen and misses its call."""
    permits = {cost.permit for cost in costs_of(request)} | {getattr(request, "hold", None)}
    if locks := [Lock(Kind.PERMITS, ("permit", permit)) for permit in permits if permit]:
        yield from (SHARED_RULES, Lock(Kind.PERMITS, ("task", request.task_id)), *locks)
        if job_ids(request.task_id, costs_of(request)):  # these locks precede those on permits
            yield from charge_locks(request)


def _add_locks(locks: Locks, planner: Planner, operation: str, request: object) -> None:
    """Lock the ancestors of a task that streams."""
    steps = request.steps if isinstance(request, RecordSteps) else ()
    locks.ancestors |= operation == "append_streams" or any(step.stream_end for step in steps)


POSTGRES = Hints(
    locks=(_add_locks,),
    request_locks={"start_step": _start_locks, "record_steps": _return_locks, "record_costs": _return_locks},
    locked_rows=(Relative,),
    pools=_POOLS,
    optimistic={
        "start_step": lambda request: not (request.budget_usd or request.budget_tokens),
        "record_steps": lambda request: not any(step.blobs for step in request.steps),
    },
    optimistic_writes=frozenset({"insert_step", "insert_job", "charge_budget", "charge_named_budgets"})
    | {"insert_permit", "end_permit", "forget_permits", "withdraw_place"},
    assumed_empty=frozenset({"steps_keyed", "jobs_among", "resources_of_permit"}),
    checked_empty=frozenset(
        {"budgets_to_review", "contended_usage", "places_of_task", "line_front", "awaited_permits"}
    ),
)
D1 = Hints(pools=_POOLS)
