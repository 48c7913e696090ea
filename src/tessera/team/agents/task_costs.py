"""Record a task's cost while its agent works.

The cost is saved incrementally, so that it is not lost if an attempt crashes or times out.

An agent reports a running total for its session, and a session can be resumed under a new lease. Each lease
therefore records only the increase.

The store calls such a record of tokens and cost a *model job*.
"""

from __future__ import annotations

import threading
from contextlib import suppress
from typing import TYPE_CHECKING

from tessera.changes.usage import Used
from tessera.core.errors import Forbidden, NotFound, TesseraError
from tessera.core.names import LANDING_QUEUE_SUFFIX
from tessera.library import Tessera

if TYPE_CHECKING:
    from tessera.worker import Context
    from tessera.worker.agent_runs import AgentRun


class ModelJob:
    """Saves the total tokens and cost of one agent run to the store, as one entry in the task's costs.

    Errors from the store are ignored, so that they do not interrupt the agent.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._job_id: str | None = None
        self._recorded: object = None
        self._lock = threading.Lock()

    def note(self, run: AgentRun, status: str = "in_progress") -> None:
        """Record the tokens and cost of `run` so far.

        The first call creates the record and needs a valid lease. Later calls update it, even after the lease
        has ended.
        """
        from tessera.worker.agent_runs import register  # imported lazily: reports need no worker

        store = self._context.store
        state = (status, dict(run.usage), run.cost_usd)
        cost_usd = price_of(run)
        with self._lock, suppress(TesseraError):
            if state != self._recorded:
                self._job_id = self._job_id or register(store, self._context.lease, run)
                store.update_job(self._job_id, status=status, usage=run.usage, cost_usd=cost_usd)
                self._recorded = state


def price_of(run: AgentRun) -> float | None:
    """Return a run's cost, or its list price if its program reports only tokens, as Codex does."""
    if run.cost_usd is not None or not run.usage:
        return run.cost_usd
    from tessera.durable.costs import model_calls

    total = run.usage.get("total_tokens", 0)
    output = run.usage.get("output_tokens", 0)
    # An unfinished turn has only the sum of its requests' context sizes, nearly all of which is cached.
    cached = run.usage.get("cached_read_tokens", 0) if "output_tokens" in run.usage else total
    return model_calls.list_price(
        run.model, input_tokens=total - output, output_tokens=output, cache_read_tokens=cached
    )


def spent_on(store: Tessera, queue: str, since: str | None = None) -> Used:
    """Return the dollars and tokens spent on a queue's tasks, including the reviews of their work."""
    costs = [store.costs(queue, since)]
    with suppress(Forbidden, NotFound):  # no workflow has landed anything, or the key may not read it
        costs.append(store.costs(queue + LANDING_QUEUE_SUFFIX, since))
    return Used(
        sum(cost.total_usd for cost in costs),
        sum(cost.tokens for cost in costs),
        sum(cost.unpriced for cost in costs),
    )
