"""Keep an agent from starting while the budget of the workflow that it works for is spent."""

from __future__ import annotations

from tessera.worker import Context, reports
from tessera.worker.outcomes import Suspend


def wait_for_workflow_budget(context: Context) -> Suspend | None:
    """Return the outcome that makes a task wait for more budget, or None if it may spend."""
    lease = context.lease
    if (
        lease.has_budget is True
        and context.store.start_step(lease.task_id, lease.fencing_token).is_over_budget
    ):
        return Suspend({"await_budget": True, "wake_in": None}, reports.RELEASED, "waiting for more budget")
    return None
