"""Explain why a worker gets no task when a budget is spent."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress

from tessera.client import AsyncTessera
from tessera.core.errors import TesseraError
from tessera.queue.models import Lease
from tessera.worker.reports import log


class BudgetNotices:
    """Logs the open questions about budgets, when a worker first idles and after tasks with a budget."""

    def __init__(self, store: AsyncTessera, *, is_enabled: bool) -> None:
        self._store = store
        self._is_enabled = self._is_due = is_enabled
        self._logged: set[str] = set()

    def claimed(self, leases: Iterable[Lease]) -> None:
        """Note that these tasks are about to run."""
        self._is_due |= self._is_enabled and any(lease.has_budget is True for lease in leases)

    async def idle(self, queues: Sequence[str]) -> None:
        """Log the new questions, if there may be any."""
        if not self._is_due:
            return
        self._is_due = False
        with suppress(TesseraError):  # claims report such errors
            for queue in queues:
                for asked in (await self._store.questions(queue=queue, open=True)).questions:
                    if asked.purpose == "budget" and asked.question_id not in self._logged:
                        self._logged.add(asked.question_id)
                        log.warning(
                            "%s\nTo allow it: tessera answer %s allow", asked.question, asked.question_id
                        )
