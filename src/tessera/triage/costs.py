"""costs: what model jobs have cost, by queue, worker, model and day."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

import msgspec
from msgspec import Struct

from tessera.access.grants import Caller
from tessera.core.clock_and_chance import Runtime
from tessera.core.limits import INTEGER_MAX, JOBS_LOOKED_MAX
from tessera.core.timestamps import rfc3339
from tessera.queue import removed_tasks, tasks
from tessera.storage.port import Transaction
from tessera.triage.filters import moment
from tessera.triage.models import AskCosts, Cost, Costs
from tessera.triage.rows import JobCost, RemovedJobs

UNKNOWN = "unknown"  # the worker whose lease ended without a result
# What programs call tokens that another of their numbers does not hold already.
TOKENS: Final = (
    "input_tokens",
    "output_tokens",
    "cache_creation_input_tokens",
    "cache_read_input_tokens",
)


class _Spent(Struct, frozen=True):
    """What one job has cost, or several of one day."""

    day: str
    queue: str
    worker: str
    model: str
    cost_usd: float
    jobs: int = 1
    unpriced: int = 0


def costs(tx: Transaction, runtime: Runtime, caller: Caller, ask: AskCosts) -> Costs:
    """What model jobs have cost in the queues that the caller covers: the newest 50,000 at most, and those of
    tasks that retention has removed. Of these the day is known: the first one counts whole.
    """
    since = moment(ask.since, "since") or 0
    until = INTEGER_MAX if ask.until is None else moment(ask.until, "until") or 0
    queues = tasks.covered(tx, caller, ask.queue)
    rows: list[JobCost] = tx.all(
        "latest_job_costs",
        before=INTEGER_MAX,
        since=since,
        until=until,
        queues=queues,
        limit=JOBS_LOOKED_MAX + 1,
    )
    jobs, whole = [_spent(row) for row in rows[:JOBS_LOOKED_MAX]], len(rows) <= JOBS_LOOKED_MAX
    if whole:
        removed: list[RemovedJobs] = tx.all(
            "costs_of_removed", since=since // removed_tasks.DAY_US, queues=queues
        )
        jobs += [_spent_once(row) for row in removed if row.day * removed_tasks.DAY_US < until]
    days = _by(jobs, lambda job: job.day)
    return Costs(
        total_usd=sum(job.cost_usd for job in jobs),
        queues=_by(jobs, lambda job: job.queue),
        workers=_by(jobs, lambda job: job.worker or UNKNOWN),
        models=_by(jobs, lambda job: job.model),
        days=sorted(days, key=lambda cost: cost.name, reverse=True),
        looked=sum(job.jobs for job in jobs),
        whole=whole,
        tokens=sum(tokens_in(row.usage) for row in rows[:JOBS_LOOKED_MAX]),
    )


def tokens_in(usage: str) -> int:
    """The tokens that a job's usage tells: their sum if it has that, or else its parts."""
    told = msgspec.json.decode(usage)
    total = told.get("total_tokens")
    numbers = [total] if isinstance(total, int) else [told.get(name) for name in TOKENS]
    return sum(number for number in numbers if isinstance(number, int))


def _spent(row: JobCost) -> _Spent:
    return _Spent(
        day=rfc3339(row.created_at)[:10],
        queue=row.queue,
        worker=row.worker or "",
        model=row.model,
        cost_usd=row.cost_usd or 0,
        unpriced=int(row.cost_usd is None),
    )


def _spent_once(row: RemovedJobs) -> _Spent:
    return _Spent(
        day=removed_tasks.day_text(row.day),
        queue=row.queue,
        worker=row.worker,
        model=row.model,
        cost_usd=row.cost_usd,
        jobs=row.jobs,
        unpriced=row.unpriced,
    )


def _by(jobs: Sequence[_Spent], name: Callable[[_Spent], str]) -> list[Cost]:
    """The costs under each name, the highest first."""
    several: dict[str, list[_Spent]] = {}
    for job in jobs:
        several.setdefault(name(job), []).append(job)
    sums = [
        Cost(
            name=one,
            cost_usd=sum(job.cost_usd for job in those),
            jobs=sum(job.jobs for job in those),
            unpriced=sum(job.unpriced for job in those),
        )
        for one, those in several.items()
    ]
    return sorted(sums, key=lambda cost: (-cost.cost_usd, cost.name))
