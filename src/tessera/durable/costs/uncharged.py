"""Warn when usage that a task's steps have returned, but were not charged for, would exceed its budget.

Such usage may be a paid call or only loaded data, so it never stops the task.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from tessera import models
from tessera.core.errors import TesseraError
from tessera.durable.history.doubts import DoubtRecorder
from tessera.durable.history.entries import Entry, Outcome
from tessera.features.queue.limits.models import is_reached
from tessera.worker.held_lease import HeldLease

_OVER_BUDGET: Final = (
    "and the task's other steps have returned enough uncharged usage to spend its budget, which therefore "
    "does not stop it. If those are paid calls, cancel the task, and pass them to tessera.durable.record_cost"
)


class UnchargedUsage:
    """The uncharged usage of a task's steps, in this run and in earlier ones."""

    def __init__(self, entries: Sequence[Entry]) -> None:
        self._entries = entries  # the history's own list, which grows
        self._entries_read = 0
        self._first_step = ""
        self._usd = 0.0
        self._tokens = 0
        self._cost: models.WorkflowCost | None = None  # as it was last read

    async def check(self, held: HeldLease, doubts: DoubtRecorder) -> None:
        """Store a doubt if the budget would be spent. Call this on the worker's loop."""
        if doubts.has(_OVER_BUDGET) or not self._add_new_entries():
            return
        if self._cost is None or self._spends_budget():  # reading is slow, but a person may have allowed more
            with suppress(TesseraError):
                self._cost = await held.link.store.workflow_cost(held.lease.task_id)
        if self._spends_budget():
            doubts.add(self._first_step, _OVER_BUDGET)

    def _add_new_entries(self) -> bool:
        """Add the usage that was recorded since the last call. Return True if there is any."""
        entries = self._entries[self._entries_read :]
        self._entries_read += len(entries)
        has_grown = False
        for entry in entries:
            if isinstance(entry.event, Outcome) and entry.event.uncharged:
                usd, tokens = entry.event.uncharged
                self._usd += usd
                self._tokens += tokens
                self._first_step = self._first_step or entry.name
                has_grown = True
        return has_grown

    def _spends_budget(self) -> bool:
        budget = self._cost.budget if self._cost else None
        if budget is None:
            return False
        lacks_usd = is_reached(budget.usd, budget.spent_usd + self._usd)
        return lacks_usd or is_reached(budget.tokens, budget.spent_tokens + self._tokens)
