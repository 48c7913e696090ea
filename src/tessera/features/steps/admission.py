"""The `start_step` operation, which checks a workflow's budget and a provider's limits before a step."""

from __future__ import annotations

from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.features.access.grants import Caller
from tessera.features.queue import leases
from tessera.features.queue.limits import budgets
from tessera.features.queue.limits.permits import Permits
from tessera.features.steps.models import StartStep, StepAdmission
from tessera.storage.port import Transaction


def start_step(tx: Transaction, runtime: Runtime, caller: Caller, request: StartStep) -> StepAdmission:
    """Ask whether a step of a leased task may start, and count it against the limits on its resources.

    If the workflow's budget is spent, one question asks a person for more. The task can wait for the answer
    with `update_waits`. Repeating a request with the same `permit` counts the step only once.
    """
    if request.uses and request.permit is None:
        raise InvalidRequest("permit: a step that uses resources needs a name for its permit")
    task, queue = leases.held(tx, caller, request.task_id, request.fencing_token)
    gets_budget = budgets.needs_own(tx, task, request.budget_usd, request.budget_tokens)
    # A task with labels declares its amounts on every run, even on one that starts no step.
    only_declares = task.labels and (request.budget_usd or request.budget_tokens)
    shortage = budgets.Shortage(tx, task, asks=not only_declares, waits=False, with_labels=not request.nested)
    needs_permits = request.permit is not None and request.uses and not shortage.is_spent
    permits = (
        Permits(tx, task, str(request.permit), request.uses, in_line=request.join_line)
        if needs_permits
        else None
    )
    runtime.reach("start_step.read")

    if gets_budget:
        budgets.create(tx, task, runtime.new_id("b_"), request.budget_usd, request.budget_tokens)
    shortage.write(tx, runtime)
    if permits is not None:
        permits.write(tx, tx.now + round(queue.heartbeat_seconds * SECOND_US) if request.hold else None)
    runtime.reach("start_step.written")
    wait_seconds = permits.wait_seconds if permits else None
    return StepAdmission(
        not shortage.is_spent and wait_seconds is None,
        shortage.is_spent,
        wait_seconds or None,
        permits.suspend_after_seconds if permits else None,
    )
