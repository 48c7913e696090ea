"""Count the tokens and the cost of one turn of an agent program, and check them against the task's budget."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from tessera.swarm.runners.permissions import Request
from tessera.swarm.runners.programs import Program
from tessera.worker.agent_runs import AgentRun


class TurnUsage:
    """The usage of one turn, from the messages of the Agent Client Protocol (ACP).

    Attributes:
        run: The model, and the usage of the turn so far.
        updated: Set whenever `run` may have changed.
    """

    def __init__(self, program: Program, over_budget: Callable[[AgentRun], Request | None]) -> None:
        """`over_budget` gets the usage, and stops the turn by returning a request."""
        self._over_budget = over_budget
        self._session_usd = 0.0  # the session's total cost, as last reported
        self._step_tokens = 0  # of the latest model request, until they are counted
        self.run = AgentRun("", program.model or program.name)
        self.updated = asyncio.Event()

    async def begin(self, session_id: str, session_usd: float) -> None:
        """Start counting in a session that has cost `session_usd` so far."""
        self.run.session, self._session_usd = session_id, session_usd

    async def observe(self, update: Any) -> Request | None:
        """Count a session update. Return the request that a person must approve if the budget is spent."""
        match update.session_update:
            case "tool_call" if self._step_tokens:
                self._count_step()
            case "usage_update":
                self._step_tokens = update.used
                self.run.model = (update.field_meta or {}).get("_claude/model") or self.run.model
                if update.cost is None or update.cost.currency != "USD":
                    return None
                self._count_cost(update.cost.amount)
            case _:
                return None
        self.updated.set()
        return self._over_budget(self.run)

    async def end(self, usage: Any) -> None:
        """Count the usage in the response to a prompt, which may be None."""
        if usage is not None and usage.total_tokens >= self.run.usage.get("total_tokens", 0):
            self.run.usage = usage.model_dump(exclude_none=True, exclude={"field_meta"})

    def _count_step(self) -> None:
        """Estimate a request's tokens from its context size. Exact usage arrives only when the turn ends."""
        self.run.usage = {"total_tokens": self.run.usage.get("total_tokens", 0) + self._step_tokens}
        self._step_tokens = 0

    def _count_cost(self, session_usd: float) -> None:
        """Add the growth of the session's total cost. A program that has lost the total restarts from 0."""
        more = round(session_usd - self._session_usd, 9)
        self.run.cost_usd = (self.run.cost_usd or 0) + (more if more >= 0 else session_usd)
        self._session_usd = session_usd
