"""Compare what an agent spends with the budget of its task, its queue or its workflow.

A task's budget covers all of its rounds. Its *family* is the task with all of its subtasks.
"""

from __future__ import annotations

from contextlib import suppress

from tessera.changes.lookups import find_change
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.names import CALL_KIND
from tessera.core.purposes import Subject
from tessera.library import Tessera
from tessera.queue.limits.models import Budget, counted_usd, is_reached
from tessera.queue.models import TaskView
from tessera.queue.state.stored_jobs import tokens_in
from tessera.repository import config
from tessera.repository.config import Agents
from tessera.repository.permissions.rules import Request
from tessera.team.agents.task_costs import price_of
from tessera.worker import Context, reports
from tessera.worker.agent_runs import AgentRun
from tessera.worker.outcomes import Suspend


def budget_of(context: Context, block: Agents, *, is_shared: bool = False) -> Budget:
    """Return the budget that `block` gives a leased task, for all of its rounds.

    With `is_shared`, it covers the task's family, so that an agent cannot get more by creating subtasks.
    """
    if not (block.task_usd or block.task_tokens):
        return Budget(None, None, 0, 0, None)  # no limits, and nothing spent
    store = context.store
    task = store.task(context.lease.task_id)
    first, *others = _sharing(store, _outermost(store, task) if is_shared else task)
    scope = "family" if is_shared else "task"
    return store.check_budget(scope, first, usd=block.task_usd, tokens=block.task_tokens, shared_with=others)


def queue_budgets(store: Tessera, queue: str, budget: config.Budget) -> dict[str, Budget]:
    """Return the state of each budget that is set for a queue, by its period: `day`, and then `total`."""
    limits = (("day", budget.day_usd, budget.day_tokens), ("total", budget.usd, budget.tokens))
    return {
        period: store.check_budget("queue", queue, period=period, usd=usd, tokens=tokens)
        for period, usd, tokens in limits
        if usd or tokens
    }


def reached_limit(budget: Budget, usd: float | None = 0, tokens: int = 0) -> Subject | None:
    """Return the limit that is reached after using `tokens` more for `usd`, as a question's subject."""
    unpriced = budget.unpriced_tokens + (tokens if usd is None else 0)
    if is_reached(budget.usd, counted_usd(budget.spent_usd + (usd or 0), unpriced, budget.tokens)):
        exact = f"{budget.usd:.6f}"
        return {"exceeded": exact[:-4] + exact[-4:].rstrip("0"), "unit": "USD"}  # two to six decimals
    if is_reached(budget.tokens, budget.spent_tokens + tokens):
        return {"exceeded": str(budget.tokens), "unit": "tokens"}
    return None


def request_for_more(budget: Budget, run: AgentRun | None = None) -> Request | None:
    """Return a request for more if a task's budget is spent. `run` began after the budget was read."""
    if budget.usd is None and budget.tokens is None:
        return None
    usd, tokens = (price_of(run), tokens_in(json_text(run.usage))) if run else (0, 0)
    limit = reached_limit(budget, usd, tokens)
    if limit is None:
        return None
    return Request("spend", f"more than {limit['exceeded']} {limit['unit']} on this task", limit=limit)


def wait_for_workflow_budget(context: Context) -> Suspend | None:
    """Return the outcome that makes a task wait for more budget, or None if it may spend."""
    lease = context.lease
    if (
        lease.has_budget is True
        and context.store.start_step(lease.task_id, lease.fencing_token).is_over_budget
    ):
        return Suspend({"await_budget": True, "wake_in": None}, reports.RELEASED, "waiting for more budget")
    return None


def _sharing(store: Tessera, task: TaskView) -> list[str]:
    """Return the ids of `task` and, before it, of the calls that it repairs. A retry starts a new budget."""
    found = None if task.requeued_from else find_change(store, task.task_id)
    returned = found.change.returned if found else None
    return [*(returned.tasks if returned else ()), task.task_id]


def _outermost(store: Tessera, task: TaskView) -> TaskView:
    """Return a task's outermost ancestor in its queue. A workflow's calls are separate."""
    with suppress(Forbidden, NotFound, ScopeDenied):  # removed by retention, or hidden from this key
        while task.parent_id:
            parent = store.task(task.parent_id)
            if (parent.queue, parent.kind == CALL_KIND) != (task.queue, task.kind == CALL_KIND):
                break
            task = parent
    return task
