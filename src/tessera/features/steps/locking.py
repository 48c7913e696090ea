"""How the PostgreSQL and D1 engines run the operations of a step."""

from __future__ import annotations

from collections.abc import Iterator

from tessera.core.canonical_json import json_text
from tessera.features.steps.charges import job_ids
from tessera.features.steps.models import RecordSteps, StartStep
from tessera.features.transcripts.rows import Relative
from tessera.storage.hints import Calls, Hints, Locks, Planner, Read

_POOLS = dict.fromkeys(("record_steps", "record_costs", "start_step", "append_streams"), "holding")


def _reads(planner: Planner, operation: str, calls: Calls) -> Iterator[Read]:
    for _, request in calls:
        if isinstance(request, RecordSteps):
            keys = json_text([step.key for step in request.steps])
            yield planner.read("steps_keyed", task_id=request.task_id, keys=keys)
            if ids := job_ids(request.task_id, request.steps):
                yield planner.read("jobs_among", job_ids=json_text([*ids.values()]))
        elif isinstance(request, StartStep):
            task = planner.recall("task_named", task_id=request.task_id)
            if task is not None and task.budget is not None:
                yield planner.read("budget_named", budget=task.budget)


def _add_locks(locks: Locks, operation: str, request: object) -> None:
    """Lock the ancestors of a task that streams. Doing so after locking the task could deadlock."""
    steps = request.steps if isinstance(request, RecordSteps) else ()
    locks.ancestors |= operation == "append_streams" or any(step.stream_end for step in steps)


POSTGRES = Hints(
    locks=(_add_locks,),
    run_last=frozenset({"record_steps", "record_costs"}),  # they lock the budgets that they charge
    locked_rows=(Relative,),
    pools=_POOLS,
    prefetch=(_reads,),
    optimistic={"record_steps": lambda request: not any(step.blobs or step.permit for step in request.steps)},
    optimistic_writes=frozenset({"insert_step", "insert_job", "charge_budget", "charge_named_budgets"}),
    assumed_empty=frozenset({"steps_keyed", "jobs_among"}),
)
D1 = Hints(pools=_POOLS)
