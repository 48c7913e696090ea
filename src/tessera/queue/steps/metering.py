"""Charge what steps have spent, and return their permits.

Why: docs/decisions/applications.md#charges
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from hashlib import sha256
from types import SimpleNamespace
from typing import Final

from tessera.access.grants import Caller, require_task_access
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.queue.jobs.token_counts import tokens_in
from tessera.queue.limits import budgets, lines
from tessera.queue.rows import JobRow, TaskRow
from tessera.queue.state import tasks
from tessera.queue.steps.models import NewStep, RecordCosts, RecordSteps, StepCost, StepsRecorded
from tessera.storage.port import Transaction

UNKNOWN_MODEL: Final = "unknown"


def record_costs(tx: Transaction, runtime: Runtime, caller: Caller, request: RecordCosts) -> StepsRecorded:
    """Record the costs of steps whose outcomes cannot be recorded, even after their lease has ended.

    This changes neither the task nor its steps. A key that this operation or `record_steps` has already
    charged is ignored.
    """
    task = tasks.get_task(tx, caller, request.task_id)
    queue = tasks.queue_of(tx, task)
    require_task_access(caller, queue.name, task.kind)
    if not 0 < request.fencing_token <= task.fencing_token:
        raise InvalidRequest("fencing_token: the task has never had a lease with this token")
    charges = Charges()
    existing = charges.add(tx, caller.key_id, task, request.fencing_token, request.costs)
    returns = charges.next_in_line(tx)
    runtime.reach("record_costs.read")

    charges.write(tx, returns)
    if request.hold is not None:
        held_until = tx.now + round(queue.heartbeat_seconds * SECOND_US)
        tx.save_any(
            "hold_permit", [SimpleNamespace(permit=request.hold, serial=task.serial, held_until=held_until)]
        )
    runtime.reach("record_costs.written")
    return StepsRecorded(existing)


def costs_of(request: RecordSteps | RecordCosts) -> Sequence[NewStep | StepCost]:
    """Return the entries of a request that may have a cost or a permit."""
    return request.steps if isinstance(request, RecordSteps) else request.costs


def has_amount(cost: NewStep | StepCost) -> bool:
    """Return True if an entry reports dollars or tokens."""
    return (cost.input_tokens, cost.output_tokens, cost.cost_usd) != (None, None, None)


def job_ids(task_id: str, costs: Iterable[NewStep | StepCost]) -> dict[str, str]:
    """Return the id of the model job for each key that has an amount. An id can be charged only once."""
    return {
        each.key: "step_" + sha256(f"{task_id} {each.key}".encode()).hexdigest()[:32]
        for each in costs
        if has_amount(each)
    }


class Charges:
    """The costs and returned permits that a transaction has accepted, but not written yet."""

    def __init__(self) -> None:
        self._jobs: list[JobRow] = []
        self._budgeted: list[tuple[TaskRow, list[JobRow]]] = []
        self._permits: list[SimpleNamespace] = []

    def add(
        self,
        tx: Transaction,
        key_id: str | None,
        task: TaskRow,
        token: int,
        costs: Sequence[NewStep | StepCost],
    ) -> list[str]:
        """Accept the costs of one lease, and return the keys that were charged before."""
        ids = job_ids(task.task_id, costs)
        existing = []
        jobs = []
        known = (
            {row.value for row in tx.all("jobs_among", job_ids=json_text([*ids.values()]))} if ids else set()
        )
        for cost in costs:
            job_id = ids.get(cost.key)
            if job_id in known:
                existing.append(cost.key)
                continue
            if job_id is not None:
                known.add(job_id)
                jobs.append(_job(job_id, key_id, task, token, cost, tx.now))
            if cost.permit:
                tokens = min(
                    (cost.input_tokens or 0) + (cost.output_tokens or 0), 2**31
                )  # sums must not overflow
                self._permits.append(
                    SimpleNamespace(permit=cost.permit, serial=task.serial, now=tx.now, tokens=tokens)
                )
        self._jobs += jobs
        if jobs and budgets.may_cover(tx, task):
            self._budgeted.append((task, jobs))
        return existing

    def next_in_line(self, tx: Transaction) -> lines.Returns | None:
        """Prepare to pass each returned permit on to a waiting task."""
        return lines.Returns(tx, self._permits) if self._permits else None

    def write(self, tx: Transaction, returns: lines.Returns | None) -> None:
        """Save the costs as model jobs, charge the budgets, and pass the permits on."""
        if self._jobs:
            tx.save_all("insert_job", self._jobs)
        for task, jobs in self._budgeted:
            usd = sum(job.cost_usd or 0 for job in jobs)
            tokens = sum(tokens_in(job.usage) for job in jobs)
            unpriced = sum(tokens_in(job.usage) for job in jobs if job.cost_usd is None)
            budgets.charge(tx, task, usd, tokens, unpriced)
        if returns is not None:
            returns.write(tx)


def _job(
    job_id: str, key_id: str | None, task: TaskRow, token: int, cost: NewStep | StepCost, now: int
) -> JobRow:
    usage = {"input_tokens": cost.input_tokens, "output_tokens": cost.output_tokens}
    return JobRow(
        job=0,  # assigned by the database
        job_id=job_id,
        serial=task.serial,
        fencing_token=token,
        key_id=key_id,
        model=cost.model or UNKNOWN_MODEL,
        status="completed",
        usage=json_text({name: tokens for name, tokens in usage.items() if tokens is not None}),
        cost_usd=cost.cost_usd,
        created_at=now,
        updated_at=now,
        worker=task.worker if token == task.fencing_token else None,
        task_id=task.task_id,
        queue=task.queue,
    )
