"""Decide whether a worker may claim tasks, given LLM usage limits, budgets and repeated failures."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import cache
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.library import Tessera
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.agents.agent_limits import failure_streak
from tessera.team.agents.agent_limits.accounts import Accounts
from tessera.team.agents.agent_limits.approvals import LimitApprovals
from tessera.team.agents.costs.shares import Share
from tessera.team.agents.daily_budget import Allowance, is_subscription
from tessera.team.agents.launching.choices import Choice, choices_of

POLL_SECONDS: Final = 1.0  # how long a decision is reused, unless the worker polls more often


class AgentLimits:
    """Decides which queues a worker may claim from, given LLM usage limits, budgets and failures.

    Attributes:
        queues: All of the worker's queues.
        choices: The agent programs and models that the worker may use, in order of preference.
        accounts: Tracks which LLM provider accounts are paused.
    """

    def __init__(
        self, store: Tessera, spec: WorkerSpec, say: Callable[[str], object], runtime: Runtime
    ) -> None:
        assert spec.agents is not None
        self.queues = list(spec.queues)
        self.choices = choices_of(spec.agents, spec.argv)
        self.accounts = Accounts(store, say, runtime)
        self._runtime = runtime
        self._approvals = LimitApprovals(store, spec.name, say, runtime)
        self._failures = failure_streak.FailureStreak(self._approvals, runtime)
        self._allowance = cache(
            lambda choice: Allowance.of(
                spec, store, runtime, is_included=is_subscription(choice.name, choice.model)
            )
        )
        self._is_capped = spec.agents.program is not None and not spec.agents.live
        self._poll_seconds = min(POLL_SECONDS, spec.poll_seconds)
        self._lock = asyncio.Lock()
        self._open_queues: list[str] = []
        self._valid_until_us = 0
        self._generation = 0  # detects an invalidation during a poll

    async def may_claim(self) -> float | list[str]:
        """Return the queues from which a task may be claimed, or the seconds to wait if there are none."""
        async with self._lock:  # the agents of one worker share a poll
            if self._runtime.elapsed_us() >= self._valid_until_us:
                generation = self._generation
                self._open_queues = await asyncio.to_thread(self._poll)
                if generation == self._generation:
                    self._valid_until_us = self._runtime.elapsed_us() + int(self._poll_seconds * SECOND_US)
        return self._open_queues or self._poll_seconds

    def invalidate(self) -> None:
        """Discard the cached result of `may_claim`. Call this after an agent spends money or tokens."""
        self._generation += 1
        self._valid_until_us = 0

    def share(self, queue: str, choice: Choice) -> Share | None:
        """Return what an agent may spend on a task of `queue`. Without room, ask for more and return None."""
        allowance = self._allowance(choice)
        if not self._approvals.may_start(allowance, queue, has_work=True):
            return None
        share = Share(allowance, queue, choice.name if self._is_capped else None, can_resume=True)
        if share.usd == 0:  # another agent was faster
            share.close()
            return None
        return share

    def has_fallback(self, scope: str, choices: Sequence[Choice]) -> bool:
        """Return True if one of `choices` could take over now from the account or model `scope`."""
        paused = self.accounts.paused()
        return any(scope not in each.scopes and not each.wait_seconds(paused) for each in choices)

    def failed(self, task_id: str, error: str) -> None:
        """Record a failed attempt."""
        self._failures.add(task_id, error)

    def succeeded(self) -> None:
        """Record a completed task, which resets the count of consecutive failures."""
        self._failures.reset()

    def _poll(self) -> list[str]:
        paused = self.accounts.paused()
        choice = next((each for each in self.choices if not each.wait_seconds(paused)), None)
        if choice is None or self._failures.blocks_claims():
            return []
        return [queue for queue in self.queues if self._approvals.may_start(self._allowance(choice), queue)]
