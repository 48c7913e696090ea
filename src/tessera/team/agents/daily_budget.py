"""Work out what an agent may spend under its repository's daily budget and its queue's budget.

Why: docs/decisions/coding-agents.md#one-daily-budget
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from math import inf
from pathlib import Path
from typing import Final

from tessera.core.purposes import Subject
from tessera.core.runtime import Runtime
from tessera.library import Tessera
from tessera.queue.limits.models import CEILING_TOKENS_PER_USD, Budget, counted_usd
from tessera.repository import config
from tessera.repository.config import DEFAULT_DAY_TOKENS, DEFAULT_DAY_USD
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.agents.budgets import queue_budgets, reached_limit
from tessera.team.agents.costs.ledger import Day, Ledger
from tessera.team.agents.launching.logins import login_of

SMALLEST_SHARE: Final = 0.1  # of an equal part of the whole budget; each new share interrupts the agent
_ROUNDING_USD: Final = 1e-9


def is_subscription(executable: str, model: str | None) -> bool:
    """Return True if a subscription includes a program's work, so that its dollars are only list prices."""
    return login_of(executable, os.environ, model).kind == "subscription"


def daily_limits(
    daily: config.DailyBudget, own_usd: float | None, own_tokens: int | None, *, is_included: bool
) -> tuple[float | None, int | None]:
    """Return the daily dollars and tokens for a queue's agents. No default undercuts its daily limits."""
    has_more_usd = (own_usd or 0) > DEFAULT_DAY_USD
    has_more_tokens = has_more_usd or (own_tokens or 0) > DEFAULT_DAY_TOKENS
    ceiling = max(DEFAULT_DAY_TOKENS, round((daily.day_usd or 0) * CEILING_TOKENS_PER_USD))
    return (
        daily.day_usd or (None if is_included or has_more_usd else DEFAULT_DAY_USD),
        daily.day_tokens or (None if has_more_tokens else ceiling),
    )


@dataclass(frozen=True)
class Allowance:
    """The budgets that cover the agents of one login.

    Attributes:
        is_included: True for a subscription.
        slots: How many of the repository's agents and reviewers may run concurrently.
        store: None for a planner, which has no queue.
    """

    ledger: Ledger
    daily: config.DailyBudget
    is_included: bool
    slots: int
    store: Tessera | None
    by_queue: Mapping[str, config.Budget]

    @classmethod
    def of(cls, spec: WorkerSpec, store: Tessera, runtime: Runtime, *, is_included: bool) -> Allowance:
        """Return the allowance of a worker's agents."""
        ledger = Ledger(Path(spec.repository), runtime)
        return cls(ledger, spec.budget, is_included, spec.slots, store, spec.budgets)

    def of_queue(self, queue: str) -> dict[str, Budget]:
        """Return the state of a queue's own budgets, by period."""
        own = self.by_queue.get(queue)
        return queue_budgets(self.store, queue, own) if self.store and own else {}

    def of_day(self, day: Day, own: Mapping[str, Budget]) -> Budget:
        """Return the state of the daily budget, for a queue with the budgets `own`."""
        own_usd, own_tokens = (own["day"].usd, own["day"].tokens) if "day" in own else (None, None)
        usd, tokens = daily_limits(self.daily, own_usd, own_tokens, is_included=self.is_included)
        spent_usd = day.usd + (day.included_usd if self.daily.day_usd else 0)
        return Budget(
            usd and usd + day.granted_usd, tokens and tokens + day.granted_tokens, spent_usd, day.tokens, None
        )

    def is_held_by(self, subject: Subject) -> bool:
        """Return True if a question with this subject is about a daily limit of these agents."""
        is_exempt = subject.get("unit") == "USD" and self.is_included and not self.daily.day_usd
        return subject.get("repository") == self.ledger.id and not is_exempt

    def share_usd(self, queue: str, day: Day, own: Mapping[str, Budget], parts: int = 1) -> float:
        """Return one of `parts` of the dollars that are neither spent nor reserved, or 0 without room."""
        reservations = day.reservations.values()
        of_all = sum(each.usd for each in reservations if self.daily.day_usd or not each.is_included)
        of_queue = sum(each.usd for each in reservations if each.queue == queue)
        share = inf
        for budget, reserved in (
            (self.of_day(day, own), of_all),
            *((each, of_queue) for each in own.values()),
        ):
            if reached_limit(budget):
                return 0
            if budget.usd is not None:
                free = (
                    budget.usd
                    - counted_usd(budget.spent_usd, budget.unpriced_tokens, budget.tokens)
                    - reserved
                )
                share = min(share, free, max(free / parts, SMALLEST_SHARE * budget.usd / self.slots))
        return share if share > _ROUNDING_USD else 0
