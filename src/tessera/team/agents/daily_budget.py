"""Share a repository's daily budget, and each queue's budget, among the agents that are running.

The `Ledger` records the day's spending. It is a file, because a repository's agents, `tessera up` and the
planner may use different stores. An `Allowance` is the set of budgets that cover one login, and a `Share` is
what one run of an agent may spend.

Most programs report their cost as they work, and are stopped when nothing is left. Claude Code reports it
only after a turn, so a part of what remains is reserved for it, and it enforces that limit itself.

Why: docs/decisions/coding-agents.md#one-daily-budget
"""

from __future__ import annotations

import hashlib
import os
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from math import inf
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from tessera.agent_programs.claude import CLAUDE
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.errors import TesseraError
from tessera.core.locations.repository_store import repository_of
from tessera.core.purposes import Subject
from tessera.core.runtime import Runtime
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.core.timestamps import rfc3339
from tessera.library import Tessera
from tessera.queue.limits.models import CEILING_TOKENS_PER_USD, Budget, counted_usd, is_reached
from tessera.queue.state.stored_jobs import tokens_in
from tessera.repository import config
from tessera.repository.config import DEFAULT_DAY_TOKENS, DEFAULT_DAY_USD
from tessera.repository.permissions.rules import Request
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.agents.budgets import queue_budgets, reached_limit
from tessera.team.agents.launching.logins import login_of
from tessera.team.agents.task_costs import price_of
from tessera.wake.presence import Process, this_process
from tessera.worker.agent_runs import AgentRun

SMALLEST_SHARE: Final = 0.1  # of the budget per agent; renewing a tiny share would interrupt it often
_ROUNDING_USD: Final = 1e-9
LEDGER_FILE: Final = "spending.json"
USED_UP: Final = Request("spend", "more than its share")  # stops a turn, but is never put to a person


def is_subscription(executable: str, model: str | None) -> bool:
    """Return True if a subscription includes a program's work, so that its dollars are only list prices."""
    return login_of(executable, os.environ, model).kind == "subscription"


def daily_limits(
    daily: config.DailyBudget, own_usd: float | None, own_tokens: int | None, *, is_included: bool
) -> tuple[float | None, int | None]:
    """Return the daily dollars and tokens for a queue's agents. No default undercuts its daily limits."""
    has_more_usd = (own_usd or 0) > DEFAULT_DAY_USD
    has_more_tokens = has_more_usd or (own_tokens or 0) > DEFAULT_DAY_TOKENS
    ceiling = max(DEFAULT_DAY_TOKENS, round((daily.day_usd or 0) * CEILING_TOKENS_PER_USD))
    return (
        daily.day_usd or (None if is_included or has_more_usd else DEFAULT_DAY_USD),
        daily.day_tokens or (None if has_more_tokens else ceiling),
    )


@dataclass(frozen=True)
class Allowance:
    """The budgets that cover the agents of one login.

    Attributes:
        is_included: True for a subscription.
        slots: How many of the repository's agents and reviewers may run concurrently.
        store: None for a planner, which has no queue.
    """

    ledger: Ledger
    daily: config.DailyBudget
    is_included: bool
    slots: int
    store: Tessera | None
    by_queue: Mapping[str, config.Budget]

    @classmethod
    def of(cls, spec: WorkerSpec, store: Tessera, runtime: Runtime, *, is_included: bool) -> Allowance:
        """Return the allowance of a worker's agents."""
        ledger = Ledger(Path(spec.repository), runtime)
        return cls(ledger, spec.budget, is_included, spec.slots, store, spec.budgets)

    def of_queue(self, queue: str) -> dict[str, Budget]:
        """Return the state of a queue's own budgets, by period."""
        limits = self.by_queue.get(queue)
        return queue_budgets(self.store, queue, limits) if self.store and limits else {}

    def of_day(self, day: Day, own: Mapping[str, Budget]) -> Budget:
        """Return the state of the daily budget, for a queue with the budgets `own`."""
        own_usd, own_tokens = (own["day"].usd, own["day"].tokens) if "day" in own else (None, None)
        usd, tokens = daily_limits(self.daily, own_usd, own_tokens, is_included=self.is_included)
        spent_usd = day.usd + (day.included_usd if self.daily.day_usd else 0)
        return Budget(
            usd and usd + day.granted_usd, tokens and tokens + day.granted_tokens, spent_usd, day.tokens, None
        )

    def is_held_by(self, subject: Subject) -> bool:
        """Return True if a question with this subject is about a daily limit of these agents."""
        is_exempt = subject.get("unit") == "USD" and self.is_included and not self.daily.day_usd
        return subject.get("repository") == self.ledger.id and not is_exempt

    def share_usd(self, queue: str, day: Day, own: Mapping[str, Budget], parts: int = 1) -> float:
        """Return one of `parts` of the dollars that are neither spent nor reserved, or 0 without room."""
        reservations = day.reservations.values()
        reserved_by_all = sum(each.usd for each in reservations if self.daily.day_usd or not each.is_included)
        reserved_by_queue = sum(each.usd for each in reservations if each.queue == queue)
        share = inf
        for budget, reserved in (
            (self.of_day(day, own), reserved_by_all),
            *((queue_budget, reserved_by_queue) for queue_budget in own.values()),
        ):
            if reached_limit(budget):
                return 0
            if budget.usd is not None:
                free = (
                    budget.usd
                    - counted_usd(budget.spent_usd, budget.unpriced_tokens, budget.tokens)
                    - reserved
                )
                share = min(share, free, max(free / parts, SMALLEST_SHARE * budget.usd / self.slots))
        return share if share > _ROUNDING_USD else 0


class Reservation(Struct):
    """The unspent dollars of a running agent's share, and the process that holds them."""

    usd: float
    queue: str
    is_included: bool
    process: Process


class Day(Struct):
    """The spending of one day (UTC). An approval grants what was spent until then."""

    date: str
    usd: float = 0
    included_usd: float = 0  # the list price of what subscriptions include
    tokens: int = 0
    granted_usd: float = 0
    granted_tokens: int = 0
    reservations: dict[str, Reservation] = {}


class Ledger:
    """The ledger of the repository that contains `directory`, which all of its worktrees share.

    Attributes:
        id: Identifies the repository in a store that others use too.
    """

    def __init__(self, directory: Path, runtime: Runtime) -> None:
        repository = repository_of(directory)
        assert repository is not None
        self._file = repository.state / LEDGER_FILE
        self._runtime = runtime
        self.id = hashlib.sha256(os.fsencode(self._file.resolve())).hexdigest()[:12]

    def read(self) -> Day:
        """Return today's spending, without the reservations of processes that have ended."""
        today = rfc3339(self._runtime.now_us())[:10]
        saved = lenient.read(self._file, Day) or Day(today)
        day = saved if saved.date == today else Day(today)
        day.reservations = {
            key: reservation
            for key, reservation in saved.reservations.items()
            if reservation.process.is_running()
        }
        return day

    @contextmanager
    def changing(self) -> Iterator[Day]:
        """Yield today's spending under a lock, and save it afterwards."""
        self._file.parent.mkdir(parents=True, exist_ok=True)
        with locked(self._file.with_suffix(".lock")):
            day = self.read()
            yield day
            write_atomically(self._file, msgspec.json.encode(day))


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
        queue_limits = allowance.of_queue(queue)
        usd = allowance.share_usd(queue, allowance.ledger.read(), queue_limits)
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
        return min((limit for limit in (self.usd, usd) if limit is not None), default=None)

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
                added_usd = usd - self.charged[0]
                if allowance.is_included:
                    day.included_usd = max(0, day.included_usd + added_usd)
                else:
                    day.usd = max(0, day.usd + added_usd)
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
