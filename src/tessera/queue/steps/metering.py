"""Check budgets and limits before a durable task's step starts, and charge what it has spent when it ends.

`start_step` takes a *permit* for each limited resource that the step uses, which counts the step as running.
A task that gets none may wait in the resource's *line*. `Charges` stores the step's cost as a *model job*
(the record of an LLM call) and gives its permits back, for `record_steps` and for `record_costs`.

Why: docs/decisions/applications.md#charges
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from hashlib import sha256
from types import SimpleNamespace
from typing import Final

from msgspec import Struct

from tessera.access.grants import Caller, require_task_access
from tessera.core.batch_outcomes import only, result_or_error
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.queue.lifecycle import leases
from tessera.queue.limits import budgets, shared_usage
from tessera.queue.limits.permits import Permits, StepLimits
from tessera.queue.rows import JobRow, QueueRow, TaskRow
from tessera.queue.state import lease_terms, tasks
from tessera.queue.state.stored_jobs import tokens_in
from tessera.queue.steps.models import (
    NewStep,
    RecordCosts,
    RecordSteps,
    StartStep,
    StepAdmission,
    StepCost,
    StepsRecorded,
)
from tessera.storage.port import Transaction

UNKNOWN_MODEL: Final = "unknown"


def start_step(tx: Transaction, runtime: Runtime, caller: Caller, request: StartStep) -> StepAdmission:
    """Ask whether a step of a leased task may start, and count it against the limits on its resources.

    If the workflow's budget is spent, one question asks a person for more. The task can wait for the answer
    with `update_waits`. Repeating a request with the same `permit` counts the step only once.
    """
    return only(start_many(tx, runtime, [(caller, request)]))


def start_many(
    tx: Transaction, runtime: Runtime, requests: Sequence[tuple[Caller, StartStep]]
) -> list[StepAdmission | TesseraError]:
    """Process `start_step` requests in order, with one read of each limit. A rejection affects no other."""
    admissions = _Admissions(StepLimits(tx, (request.uses for _, request in requests)))
    outcomes = [result_or_error(admissions.decide, tx, caller, request) for caller, request in requests]
    runtime.crash_point("start_step.read")

    admissions.write(tx, runtime)
    runtime.crash_point("start_step.written")
    return outcomes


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
    runtime.crash_point("record_costs.read")

    charges.write(tx, returns)
    if request.hold is not None:
        held_until = tx.now + _hold_us(queue, task)
        tx.save_any(
            "hold_permit", [SimpleNamespace(permit=request.hold, serial=task.serial, held_until=held_until)]
        )
    runtime.crash_point("record_costs.written")
    return StepsRecorded(existing)


class _Admissions(Struct):
    """The decisions that a transaction has made, but not written yet."""

    limits: StepLimits
    declared: dict[int, tuple[TaskRow, StartStep]] = {}  # the tasks that get their own budget, by serial
    shortages: list[budgets.Shortage] = []
    permits: list[tuple[Permits, int | None]] = []  # with how long they are held

    def decide(self, tx: Transaction, caller: Caller, request: StartStep) -> StepAdmission:
        """Decide whether a step may start, or raise an error."""
        if request.uses and request.permit is None:
            raise InvalidRequest("permit: a step that uses resources needs a name for its permit")
        task, queue = leases.require_held(tx, caller, request.task_id, request.fencing_token)
        if budgets.needs_own(tx, task, request.budget_usd, request.budget_tokens):
            self.declared.setdefault(task.serial, (task, request))
        is_over_budget = not request.ignore_budget and self._is_over_budget(tx, task, request)
        if is_over_budget or not request.uses:
            return StepAdmission(not is_over_budget, is_over_budget, None)
        permits = Permits(
            tx,
            self.limits,
            task,
            str(request.permit),
            request.uses,
            in_line=request.join_line,
            passes_late=request.pass_late,
        )
        self.permits.append((permits, _hold_us(queue, task) if request.hold else None))
        wait_seconds = permits.wait_seconds
        return StepAdmission(
            wait_seconds is None, False, wait_seconds or None, permits.suspend_after_seconds, permits.place
        )

    def _is_over_budget(self, tx: Transaction, task: TaskRow, request: StartStep) -> bool:
        if not budgets.need_review(tx, task):
            return False
        # A task with labels declares its amounts on every run, even on one that starts no step.
        asks = not (task.labels and (request.budget_usd or request.budget_tokens))
        shortage = budgets.Shortage(tx, task, asks=asks, waits=False, with_labels=not request.nested)
        for earlier in self.shortages:
            shortage.leave_to(earlier)
        self.shortages.append(shortage)
        return shortage.is_spent

    def write(self, tx: Transaction, runtime: Runtime) -> None:
        """Save the budgets, questions, permits and places."""
        for task, request in self.declared.values():
            budgets.create(tx, task, runtime.new_id("b_"), request.budget_usd, request.budget_tokens)
        for shortage in self.shortages:
            shortage.write(tx, runtime)
        for permits, hold_us in self.permits:
            permits.write(tx, hold_us)
        self.limits.confirm()
        self.limits.forget_old_permits()
        self.limits.call()


def costs_of(request: RecordSteps | RecordCosts) -> Sequence[NewStep | StepCost]:
    """Return the entries of a request that may have a cost or a permit."""
    return request.steps if isinstance(request, RecordSteps) else request.costs


def has_amount(cost: NewStep | StepCost) -> bool:
    """Return True if an entry reports dollars or tokens."""
    return (cost.input_tokens, cost.output_tokens, cost.cost_usd) != (None, None, None)


def job_ids(task_id: str, costs: Iterable[NewStep | StepCost]) -> dict[str, str]:
    """Return the id of the model job for each key that has an amount. An id can be charged only once."""
    return {
        cost.key: "step_" + sha256(f"{task_id} {cost.key}".encode()).hexdigest()[:32]
        for cost in costs
        if has_amount(cost)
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
        charged_ids = (
            {row.value for row in tx.all("jobs_among", job_ids=json_text([*ids.values()]))} if ids else set()
        )
        for cost in costs:
            job_id = ids.get(cost.key)
            if job_id in charged_ids:
                existing.append(cost.key)
                continue
            if job_id is not None:
                charged_ids.add(job_id)
                jobs.append(_job(job_id, key_id, task, token, cost, tx.now))
            if cost.permit:
                used = (cost.input_tokens or 0) + (cost.output_tokens or 0)
                tokens = min(used, 2**31)  # sums must not overflow
                self._permits.append(
                    SimpleNamespace(permit=cost.permit, serial=task.serial, now=tx.now, tokens=tokens)
                )
        self._jobs += jobs
        if jobs and budgets.may_cover(tx, task):
            self._budgeted.append((task, jobs))
        return existing

    def next_in_line(self, tx: Transaction) -> shared_usage.Returns | None:
        """Prepare to pass each returned permit on to a waiting task."""
        return shared_usage.Returns(tx, self._permits) if self._permits else None

    def write(self, tx: Transaction, returns: shared_usage.Returns | None) -> None:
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


def _hold_us(queue: QueueRow, task: TaskRow) -> int:
    """Return how long a held permit lasts unless its worker asks again."""
    return lease_terms.of(queue, task.app_attempts).heartbeat_seconds * SECOND_US
