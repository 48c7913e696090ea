"""Charge one run of an agent to its repository's ledger, and decide when the run must stop.

Most programs report as they go, and stop at the first report after which nothing is left. Claude Code reports
its cost only after a turn, so a part of what remains is reserved for it, at which it stops by itself.

Why: docs/decisions/coding-agents.md#one-daily-budget
"""

from __future__ import annotations

import os
import threading
from contextlib import suppress
from math import inf
from typing import Final

from tessera.agent_programs.claude import CLAUDE
from tessera.core.canonical_json import json_text
from tessera.core.errors import TesseraError
from tessera.queue.jobs.token_counts import tokens_in
from tessera.queue.limits.models import is_reached
from tessera.repository.permissions.rules import Request
from tessera.team.agents.costs.ledger import Day, Reservation
from tessera.team.agents.daily_budget import Allowance
from tessera.team.agents.task_costs import price_of
from tessera.wake.reporting.presence import this_process
from tessera.worker.agent_runs import AgentRun

USED_UP: Final = Request("spend", "more than its share")  # stops a turn, but is never put to a person


class Share:
    """What one run may spend. Close it when the run ends.

    Attributes:
        usd: The most that the run may spend, or None. It is 0 if the run must not start.
        charged: The dollars and tokens that the run has reported so far.
    """

    def __init__(self, allowance: Allowance, queue: str, program: str | None, *, can_resume: bool) -> None:
        """Take a share for an agent `program`. A run that cannot resume gets half of what is free."""
        self._allowance = allowance
        self._queue = queue
        self._key = f"{os.getpid()}-{id(self)}"
        self._lock = threading.Lock()
        self.charged = (0.0, 0)
        self._is_reserved = False
        own = allowance.of_queue(queue)
        usd = allowance.share_usd(queue, allowance.ledger.read(), own)
        if program == CLAUDE.name and 0 < usd < inf:
            with suppress(OSError), allowance.ledger.changing() as day:  # a full disk is reported elsewhere
                parts = (
                    max(1, allowance.slots - len(day.reservations)) if can_resume else min(2, allowance.slots)
                )
                usd = allowance.share_usd(queue, day, allowance.of_queue(queue), parts)
                self._reserve(day, usd)
        self.usd = None if usd == inf else usd

    def cap(self, usd: float | None) -> float | None:
        """Return the smaller of the share and another limit in dollars, or None without either."""
        return min((each for each in (self.usd, usd) if each is not None), default=None)

    def exceeded_by(self, run: AgentRun) -> Request | None:
        """Return `USED_UP` if `run` has reported the whole share as its cost. This does not block."""
        return USED_UP if is_reached(self.usd, run.cost_usd or 0) else None

    def report_run(self, run: AgentRun) -> bool:
        """Like `report`, with the totals of `run`."""
        return self.report(price_of(run) or 0, tokens_in(json_text(run.usage)))

    def report(self, usd: float, tokens: int) -> bool:
        """Charge the run's totals so far. Return True if they have changed, and the run must stop."""
        allowance = self._allowance
        with self._lock, suppress(OSError, TesseraError):  # the next report makes up for this one
            if (usd, tokens) == self.charged:
                return False
            with allowance.ledger.changing() as day:
                more = usd - self.charged[0]
                day.included_usd = max(0, day.included_usd + (more if allowance.is_included else 0))
                day.usd = max(0, day.usd + (0 if allowance.is_included else more))
                day.tokens = max(0, day.tokens + tokens - self.charged[1])
                if self._is_reserved:
                    self._reserve(day, max(0, (self.usd or 0) - usd))
            self.charged = usd, tokens
            day.reservations.pop(self._key, None)
            return not allowance.share_usd(self._queue, day, allowance.of_queue(self._queue))
        return False

    def close(self) -> None:
        """Return the unspent part of the share to the other agents."""
        with self._lock, suppress(OSError):
            if self._is_reserved:
                self._is_reserved = False
                with self._allowance.ledger.changing() as day:
                    day.reservations.pop(self._key, None)

    def _reserve(self, day: Day, usd: float) -> None:
        day.reservations[self._key] = Reservation(
            usd, self._queue, self._allowance.is_included, this_process()
        )
        self._is_reserved = True
