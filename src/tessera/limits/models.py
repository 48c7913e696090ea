"""The request and response of `check_budget`."""

from __future__ import annotations

from typing import Literal

from tessera.core.models import Answer, BudgetTokens, BudgetUsd, KnownId, Model

BudgetScope = Literal["queue", "task", "family"]


class CheckBudget(Model, frozen=True):
    """A request for the state of a budget whose amounts are the caller's settings."""

    scope: BudgetScope
    """A `queue` includes its landing queue. A `family` is a task and its descendants in the same queue."""
    name: KnownId
    """The queue's name or the task's id."""
    period: Literal["total", "day"] = "total"
    """With `day`, a queue's spending and grants start from zero at midnight UTC."""
    usd: BudgetUsd | None = None
    """The dollars that need no approval. Default: unlimited."""
    tokens: BudgetTokens | None = None
    """The tokens that need no approval. Default: unlimited."""


class Budget(Answer, frozen=True):
    """What a workflow, task or queue may spend and has spent. Null means unlimited."""

    usd: float | None
    """The dollars that it may spend, including what people have allowed since."""
    tokens: int | None
    """The tokens that it may use, including what people have allowed since."""
    spent_usd: float
    """The dollars that count against the budget."""
    spent_tokens: int
    """The tokens that count against the budget."""
    question_id: str | None
    """The open question that asks for more for a workflow."""


def is_reached(limit: float | None, spent: float) -> bool:
    """Return True if `spent` has reached `limit`. A sum of floats may fall just short of the exact total."""
    return limit is not None and spent >= limit - min(limit * 1e-9, 0.001)
