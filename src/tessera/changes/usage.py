"""Add up what an agent's work on a task has cost."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from msgspec import Struct

from tessera.core.canonical_json import json_text
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_items
from tessera.core.text.money import amount_text, total_text
from tessera.queue.state.stored_jobs import tokens_in

if TYPE_CHECKING:
    from tessera.library import Tessera


class Used(Struct, frozen=True):
    """An amount of usage, in dollars and tokens."""

    usd: float = 0
    tokens: int = 0
    unpriced: int = 0  # the calls that `usd` leaves out

    @property
    def dollars(self) -> str:
        """The cost as text, marked if it is partial."""
        return total_text(f"${amount_text(self.usd)}", self.unpriced)


def total_of(calls: Iterable[tuple[float | None, object]]) -> Used:
    """Add up model calls, given as the dollars and the usage that each has reported."""
    listed = list(calls)
    return Used(
        sum(usd or 0 for usd, _ in listed),
        sum(tokens_in(json_text(usage)) for _, usage in listed),
        sum(usd is None for usd, _ in listed),
    )


def used_by(store: Tessera, *task_ids: str, session: str = "") -> Used:
    """Return the cost and tokens of all attempts at tasks, or only those of the given `session`."""
    # A job is the record of one model call. Its id starts with that of the agent's session.
    jobs = (job for task_id in task_ids for job in all_items(store.jobs, task_id, limit=PAGE_MAX))
    return total_of((job.cost_usd, job.usage) for job in jobs if job.job_id.startswith(session))
