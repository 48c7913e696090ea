"""Requests and responses about budgets."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Meta

from tessera.core.models import Answer, BudgetTokens, BudgetUsd, KnownId, LabelValue, ListNames, Model, Name

BudgetScope = Literal["queue", "task", "family"]
BudgetPeriod = Literal["month", "day", "total"]


CEILING_TOKENS_PER_USD: Final = 2_500_000  # `budgets_to_review` repeats it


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
    shared_with: Annotated[list[KnownId], Meta(max_length=1_000)] = []
    """Other tasks or families whose costs and approvals count too, such as a coding task's later rounds."""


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
    """The open question that asks for more for a workflow or a label."""
    unpriced_tokens: int = 0
    """The spent tokens that have no price. Without `tokens`, each 2.5 million of them use up a dollar."""


class DefineBudget(Model, frozen=True):
    """The amounts that the tasks with a label may spend. Without amounts, the rule is removed."""

    label: Name
    """The label's key, such as `tenant`."""
    value: LabelValue | None = None
    """One value of the label. Default: each value without a specific rule."""
    usd: BudgetUsd | None = None
    """The dollars that need no approval. Default: unlimited."""
    tokens: BudgetTokens | None = None
    """The tokens that need no approval. Default: unlimited."""
    per: BudgetPeriod = "month"
    """The calendar period, in UTC, after which spending and approvals start from zero."""


class BudgetRule(DefineBudget, Answer, frozen=True, forbid_unknown_fields=False):
    """The amounts that are declared for one value of a label, or for each."""


class AskBudgets(ListNames, frozen=True):
    """A request for a page of the budgets of labels, or for one of them."""

    label: Name | None = None
    """Look up only the rule for this key or, with `value`, one budget."""
    value: LabelValue | None = None
    """The label's value."""


class LabelBudget(Budget, frozen=True, kw_only=True):
    """What the tasks with a label may spend and have spent in the current period."""

    label: str
    """The label's key."""
    value: str
    """The label's value."""
    period: str
    """The month or day, such as `2026-11`. Empty for a total."""


class Budgets(Answer, frozen=True):
    """A page of the budgets of labels. `next` is the cursor of the next page, or null on the last page."""

    rules: list[BudgetRule]
    """The declared amounts."""
    used: list[LabelBudget]
    """The budget of each value that has started a step, has its own rule or was looked up."""
    next: str | None


def counted_usd(usd: float, unpriced_tokens: int, token_limit: int | None) -> float:
    """Return what counts against a budget's dollars. Unpriced tokens do, unless tokens have a limit."""
    return usd + (unpriced_tokens / CEILING_TOKENS_PER_USD if token_limit is None else 0)


def is_reached(limit: float | None, spent: float) -> bool:
    """Return True if `spent` has reached `limit`. A sum of floats may fall just short of the exact total."""
    return limit is not None and spent >= limit - min(limit * 1e-9, 0.001)
