"""Enforce the daily and total budgets of queues.

When a budget runs out, a person is asked whether agents may continue. Each approval raises the limit by the
original amount: a $10 budget becomes $20, then $30.
"""

from __future__ import annotations

from tessera.core.runtime import Runtime
from tessera.core.timestamps import rfc3339
from tessera.library import Tessera
from tessera.swarm.config import Budget
from tessera.swarm.runners.agent_limits.approvals import Approvals
from tessera.swarm.runners.task_costs import TOKENS, USD, format_amount, spent_on


class QueueBudget:
    """Enforces the daily and total spending limits of one queue."""

    def __init__(
        self, store: Tessera, queue: str, budget: Budget, approvals: Approvals, runtime: Runtime
    ) -> None:
        self.queue = queue
        self.question_prefix = f"budget:{queue}:"  # of the task ids of its questions
        self._store = store
        self._budget = budget
        self._approvals = approvals
        self._runtime = runtime

    def is_exhausted(self, *, has_work: bool = False) -> bool:
        """Check the budget, and ask a person to approve more if it is spent.

        Return True if the budget is spent and more has not been approved. This does not wait for an answer.
        The question is posted only if the queue has ready tasks or `has_work` is True.
        """
        budget, today = self._budget, rfc3339(self._runtime.now_us())[:10]
        for day, usd, tokens in (
            (today, budget.day_usd, budget.day_tokens),
            (None, budget.usd, budget.tokens),
        ):
            if usd or tokens:
                used = spent_on(self._store, self.queue, day and f"{day}T00:00:00Z")
                for limit, spent, unit in ((usd, used.usd, USD), (tokens, used.tokens, TOKENS)):
                    if limit and self._exceeds(day, spent, limit, unit, has_work):
                        return True
        return False

    def _exceeds(self, day: str | None, spent: float, limit: float, unit: str, has_work: bool) -> bool:
        allowed = limit
        while spent >= allowed:
            amount, period = format_amount(allowed, unit), f"on {day} (UTC)" if day else "in total"
            task_id = f"{self.question_prefix}{day or 'all'}:{amount}-{unit}"
            text = f"May the agents of the queue {self.queue} use more than {amount} {unit} {period}?"
            if not self._approvals.is_allowed(task_id, text, None if has_work else self.queue, day):
                return True
            allowed += limit
        return False
