"""The library's methods for how long things are kept. (`tessera.py` says how methods are.)"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tessera import models


class RetentionVerbs:
    """How long things are kept, and what stays of them."""

    _call: Callable[..., Any]

    def set_retention(self, what: str, name: str, days: float | None) -> models.Term:
        """Keep the `tasks`, `outputs` or `events` of a queue, the `items` of a feed, or the replaced versions
        of a store's `records` or a bucket's `objects` for some days; None keeps them for good. The name `*`
        is each that has no term of its own. What is older is removed from then on: ask `expired` first.
        """
        return self._call("set_retention", what=what, name=name, days=days)

    def retention(self) -> models.Retention:
        """Every term, what it has removed so far, and the signed root of the receipts of removed tasks."""
        return self._call("retention")

    def expired(self, what: str, name: str, days: float) -> models.Expired:
        """How much a term would remove now. Nothing is removed, and no term is set."""
        return self._call("expired", what=what, name=name, days=days)

    def remove_expired(self) -> int:
        """Remove all that is older than its term now, instead of a little at a time; how many things went."""
        removed = 0
        while True:
            answer = self._call("remove_expired")
            removed += answer.removed
            if not answer.more:
                return removed

    def removed_task(self, task_id: str, size: int | None = None) -> models.RemovedTaskView:
        """What stays of a task that was removed: its receipts, each with its proof. That leads to today's
        root, or to the earlier one of `size` leaves.
        """
        return self._call("removed_task", task_id=task_id, size=size)
