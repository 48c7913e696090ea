"""The `start_step` operation, which checks a workflow's budget and a provider's limits before a step."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from tessera.access.grants import Caller
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.operations.batch_outcomes import only, result_or_error
from tessera.core.runtime import Runtime
from tessera.queue.leasing import leases
from tessera.queue.limits import budgets
from tessera.queue.limits.permits import Permits
from tessera.queue.limits.step_limits import StepLimits
from tessera.queue.rows import TaskRow
from tessera.queue.steps.models import StartStep, StepAdmission
from tessera.storage.port import Transaction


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
    runtime.reach("start_step.read")

    admissions.write(tx, runtime)
    runtime.reach("start_step.written")
    return outcomes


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
        task, queue = leases.held(tx, caller, request.task_id, request.fencing_token)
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
        self.permits.append((permits, round(queue.heartbeat_seconds * SECOND_US) if request.hold else None))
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
