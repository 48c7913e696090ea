"""Apply the budget flags of `tessera work` to a plain command."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

from tessera.cli.workers.worker_spec import AgentFlags, budgets_of
from tessera.core.runtime import Runtime
from tessera.library import Tessera
from tessera.team.agents.agent_limits.approvals import Approvals
from tessera.worker import Worker
from tessera.worker.reports import log


def enforce_budgets(
    worker: Worker,
    store: Tessera,
    queues: Sequence[str],
    flags: Mapping[str, Any],
    name: str,
    poll_seconds: float,
    runtime: Runtime,
) -> None:
    """Make `worker` claim only from the queues that are within their budgets, and ask for more otherwise."""
    budgets = budgets_of(AgentFlags(**flags), queues)
    approvals = Approvals(store, name, log.warning, runtime)
    lock = asyncio.Lock()

    def open_queues() -> list[str]:
        return [queue for queue, budget in budgets.items() if approvals.may_spend(queue, budget)]

    async def may_claim() -> float | list[str]:
        async with lock:
            return await asyncio.to_thread(open_queues) or poll_seconds

    worker.ask_before_claims(may_claim)
