"""What a task has used, noted while its agent works, and what it may use before a person is asked.

Why: docs/decisions/swarm.md#costs-are-recorded-incrementally
"""

from __future__ import annotations

import threading
from collections.abc import Mapping
from contextlib import suppress

from msgspec import Struct

from tessera.core.canonical_json import json_text
from tessera.core.errors import TesseraError
from tessera.core.limits import PAGE_MAX
from tessera.library import Tessera
from tessera.swarm.runners.permissions import ALLOW, Request
from tessera.triage.costs import tokens_in
from tessera.worker import Context
from tessera.worker.agent_runs import AgentRun, register

USD, TOKENS = "USD", "tokens"


class Used(Struct, frozen=True):
    """Dollars and tokens."""

    usd: float = 0
    tokens: int = 0

    def plus(self, run: AgentRun) -> Used:
        """These, and those of a run."""
        return Used(self.usd + (run.cost_usd or 0), self.tokens + tokens_in(json_text(run.usage)))


class TaskBudget(Struct, frozen=True):
    """What a task may use. Each time that a person allows more, it may use as much again."""

    usd: float | None = None
    tokens: int | None = None

    def question(self, decided: Mapping[str, str], used: Used) -> Request | None:
        """What a person has to allow before the task goes on; None while it is within its bounds."""
        for bound, spent, unit in ((self.usd, used.usd, USD), (self.tokens, used.tokens, TOKENS)):
            if bound is not None and spent >= (allowed := _allowed(bound, unit, decided)):
                return _request(allowed, unit)
        return None

    def usd_left(self, decided: Mapping[str, str], used: Used) -> float | None:
        """The dollars until the next question; None if there is no bound."""
        return None if self.usd is None else _allowed(self.usd, USD, decided) - used.usd


class ModelJob:
    """The model job of one lease. The work counts even if the store does not take a note."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._job_id: str | None = None
        self._noted: object = None
        self._lock = threading.Lock()

    def note(self, run: AgentRun, status: str = "in_progress") -> None:
        """Note what a run has used so far. After the first time, this also works when the lease has ended."""
        store, news = self._context.store, (status, dict(run.usage), run.cost_usd)
        with self._lock, suppress(TesseraError):
            if news != self._noted:
                self._job_id = self._job_id or register(store, self._context.lease, run)
                store.update_job(self._job_id, status=status, usage=run.usage, cost_usd=run.cost_usd)
                self._noted = news


def used_by(store: Tessera, task_id: str, session: str = "") -> Used:
    """What all attempts at a task have used, or those of one session."""
    jobs = [job for job in store.jobs(task_id, limit=PAGE_MAX).jobs if job.job_id.startswith(session)]
    return Used(sum(job.cost_usd or 0 for job in jobs), sum(tokens_in(json_text(job.usage)) for job in jobs))


def amount(number: float, unit: str) -> str:
    """Tokens, or dollars with their cents. Parts of a cent are shown where there are any."""
    if unit == TOKENS:
        return f"{number:.0f}"
    exact = f"{number:.6f}"
    return exact[:-4] + exact[-4:].rstrip("0")


def _allowed(bound: float, unit: str, decided: Mapping[str, str]) -> float:
    times = sum(
        said == ALLOW and key.startswith("spend ") and f" {unit} " in key for key, said in decided.items()
    )
    while decided.get(_request((times + 1) * bound, unit).key) == ALLOW:  # the bound was changed since
        times += 1
    return (times + 1) * bound


def _request(allowed: float, unit: str) -> Request:
    return Request("spend", f"more than {amount(allowed, unit)} {unit} on this task")
