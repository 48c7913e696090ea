"""The `check_budget` operation, for the budgets of queues and of agents' tasks.

Their amounts are settings of the workers, which may differ and change. The stored amount is therefore 0, and
what the row allows is exactly what people have granted.

Why: docs/decisions/applications.md#budgets
"""

from __future__ import annotations

from contextlib import suppress
from math import isclose
from typing import Final

from msgspec.structs import replace

from tessera.access.grants import Caller, require_queue_access
from tessera.core.errors import InvalidRequest
from tessera.core.limits import DAY_SECONDS, INTEGER_MAX, SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import instant_us, rfc3339
from tessera.queue.jobs.token_counts import tokens_in
from tessera.queue.leasing import handover
from tessera.queue.limits.models import Budget, CheckBudget
from tessera.queue.limits.rows import BudgetRow
from tessera.queue.state import tasks
from tessera.storage.port import Transaction

_PERIOD_CHARS: Final = {"total": 0, "month": len("2026-01"), "day": len("2026-01-31")}  # of a timestamp
_SPENDING: Final = {"queue": "spending_of_queue", "label": "spending_of_label"}
_QUESTION_PRECISION: Final = 1e-6


def check_budget(tx: Transaction, runtime: Runtime, caller: Caller, request: CheckBudget) -> Budget:
    """Return what a queue or an agent's task has spent, and what it may spend with the given amounts.

    The first request creates the budget from the recorded costs. Every request stores the amounts that people
    have granted since the last one. The caller enforces the budget, and asks for more.
    """
    new = unspent(tx, request.scope, request.name, request.period, _queue(tx, caller, request))
    stored: BudgetRow | None = tx.one("budget_to_change", budget=new.budget)
    budget = stored.at(rfc3339(tx.now)) if stored else with_recorded_costs(tx, new)
    others = _sharing(tx, caller, request)
    usd, tokens = _approved_limits(tx, [budget, *others])
    current = _combined(budget, others, request)
    limits = ((usd, current.allowed_usd), (tokens, current.allowed_tokens))
    # Only an approval of the current limit covers its overshoot. After any other, spending has continued.
    if stored and any(
        limit and isclose(asked, limit, abs_tol=_QUESTION_PRECISION) for asked, limit in limits
    ):
        budget = budget.granted(*current.exhausted)
    budget = budget.granted(usd, tokens)
    runtime.reach("check_budget.read")

    if budget != stored:
        tx.save("save_budget" if stored else "insert_named_budget", budget)
        tx.save_any("flag_budgets", [budget])
    runtime.reach("check_budget.written")
    return _combined(budget, others, request).to_model()


def _sharing(tx: Transaction, caller: Caller, request: CheckBudget) -> list[BudgetRow]:
    """Return what the other tasks that share a budget have spent."""
    if request.shared_with and request.scope == "queue":
        raise InvalidRequest("shared_with: only tasks can share a budget; omit this field")
    others = []
    for task_id in sorted(set(request.shared_with) - {request.name}):
        queue = tasks.readable_task(tx, caller, task_id).queue
        others.append(with_recorded_costs(tx, unspent(tx, request.scope, task_id, "total", queue)))
    return others


def _combined(budget: BudgetRow, others: list[BudgetRow], request: CheckBudget) -> BudgetRow:
    """Return `budget` with the caller's amounts, and with what `others` have spent too."""
    usd = sum(each.spent_usd for each in (budget, *others))
    tokens = sum(each.spent_tokens for each in (budget, *others))
    unpriced = sum(each.unpriced_tokens for each in (budget, *others))
    return _with_spending(budget.resized(request.usd, request.tokens), usd, tokens, unpriced)


def _with_spending(budget: BudgetRow, usd: float, tokens: int, unpriced: int) -> BudgetRow:
    tokens = min(max(tokens, 0), INTEGER_MAX)
    return replace(budget, spent_usd=usd, spent_tokens=tokens, unpriced_tokens=min(max(unpriced, 0), tokens))


def _queue(tx: Transaction, caller: Caller, request: CheckBudget) -> int:
    """Check that the caller may read a budget, and return the number of its queue."""
    if request.scope == "queue":
        require_queue_access(caller, request.name)
        return tasks.get_queue(tx, caller, request.name).queue
    if request.period != "total":
        raise InvalidRequest("period: only a queue's budget can have a period; omit this field")
    return tasks.readable_task(tx, caller, request.name).queue


def unspent(tx: Transaction, scope: str, name: str, per: str, queue: int | None = None) -> BudgetRow:
    """Return a named budget for the current period, of which nothing is spent."""
    period = rfc3339(tx.now)[: _PERIOD_CHARS[per]]
    return BudgetRow(f"{scope}:{name}:{per}", 0, 0, 0, 0, 0, 0, None, scope, name, queue, period, 0)


def first_day(budget: BudgetRow) -> int:
    """Return the day on which a budget's period began, in days since the Unix epoch."""
    return instant_us(budget.period + rfc3339(0)[len(budget.period) :]) // (DAY_SECONDS * SECOND_US)


def with_recorded_costs(tx: Transaction, budget: BudgetRow) -> BudgetRow:
    """Return a new budget with what its tasks have already spent in its period.

    A transaction that can write locks out their charges, which would miss the row that it is about to store.
    """
    statement = _SPENDING.get(budget.scope, "spending_of_family")
    queue = None if budget.queue is None else tx.one("queue_numbered", queue=budget.queue)
    rows = tx.all(statement, name=budget.name, scope=budget.scope, day=first_day(budget), queue=queue)
    tokens = [int(row.tokens) + row.jobs * tokens_in(row.usage) for row in rows]
    unpriced = sum(count for count, row in zip(tokens, rows, strict=True) if row.is_unpriced)
    return _with_spending(budget, sum(row.usd for row in rows), sum(tokens), unpriced)


def _questions(tx: Transaction, budget: BudgetRow) -> list[int]:
    """Return the numbers of the answered questions that may be about a budget."""
    if budget.scope == "queue":
        rows = tx.all("questions_of_queue_budget", prefix=f"budget:{budget.name}:{budget.period or 'all'}")
    else:
        rows = tx.all("questions_of_family", name=budget.name, scope=budget.scope)
    return [row.value for row in rows]


def _approved_limits(tx: Transaction, budgets: list[BudgetRow]) -> tuple[float, int]:
    """Return the highest limits, in dollars and tokens, that people have allowed `budgets` to exceed."""
    numbers = [number for budget in budgets for number in _questions(tx, budget)]
    highest = {"USD": 0.0, "tokens": 0.0}
    for question in handover.questions(tx, numbers):
        if question.purpose == "budget" and bytes(question.answer) == b'"allow"':
            with suppress(KeyError, ValueError):  # a workflow's question has no such subject
                unit = question.subject["unit"]
                highest[unit] = max(highest[unit], min(float(question.subject["exceeded"]), INTEGER_MAX))
    return highest["USD"], int(highest["tokens"])
