"""Add up the costs of LLM calls, which the store calls *jobs*, by queue, worker, model, day, label and run.

A *run*, or workflow, is a task together with its retries and children.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import msgspec

from tessera.access.grants import Caller, sees_queue
from tessera.core.canonical_json import json_text
from tessera.core.grouping import group_by
from tessera.core.limits import INTEGER_MAX, JOBS_SCANNED_MAX
from tessera.core.runtime import Runtime
from tessera.core.text import label_text
from tessera.core.timestamps import parse_time
from tessera.monitoring.triage.models import AskCosts, Cost, Costs, WorkflowCost, WorkflowRef
from tessera.monitoring.triage.rows import DailyCost, JobCost, ModelUsage, RunCost
from tessera.monitoring.triage.search import titles
from tessera.queue.limits import budgets
from tessera.queue.rows import TaskRow
from tessera.queue.state import removed_tasks, tasks
from tessera.queue.state.lineages import Lineages
from tessera.queue.state.stored_jobs import tokens_in
from tessera.storage.port import Transaction

RUNS_MAX = 10
UNKNOWN = "unknown"  # the worker of a job whose lease ended without a result


def costs(tx: Transaction, runtime: Runtime, caller: Caller, request: AskCosts) -> Costs:
    """Add up the costs of the LLM calls in the queues that the caller can read.

    Costs of deleted tasks are included as daily totals (UTC). A daily total counts in full if any part of its
    day is within the requested period.

    If more than 50,000 calls match, only the newest 50,000 are counted, and deleted tasks are left out.
    """
    since = parse_time(request.since, "since") or 0
    until = INTEGER_MAX if request.until is None else parse_time(request.until, "until") or 0
    queues = tasks.queue_filter(tx, caller, request.queue)
    labels = label_text.of_filter(request.labels)
    label_key = request.by_label
    rows: list[JobCost] = tx.all(
        "labelled_job_costs" if labels else "latest_job_costs",
        labels=json_text(labels),
        since=since,
        until=until,
        queues=queues,
        limit=JOBS_SCANNED_MAX + 1,
    )
    jobs = [_as_daily_cost(row) for row in rows[:JOBS_SCANNED_MAX]]
    is_complete = len(rows) <= JOBS_SCANNED_MAX
    if is_complete:
        removed: list[DailyCost] = tx.all(
            "costs_of_removed", since=since // removed_tasks.DAY_US, queues=queues
        )
        jobs += [
            row
            for row in removed
            if row.day * removed_tasks.DAY_US < until and label_text.has_all(row.labels, labels)
        ]
    days = _totals_by(jobs, lambda job: removed_tasks.day_text(job.day))
    return Costs(
        total_usd=sum(job.cost_usd for job in jobs),
        queues=_totals_by(jobs, lambda job: job.queue),
        workers=_totals_by(jobs, lambda job: job.worker or UNKNOWN),
        models=_totals_by(jobs, lambda job: job.model),
        days=sorted(days, key=lambda cost: cost.name, reverse=True),
        looked=sum(job.jobs for job in jobs),
        whole=is_complete,
        tokens=sum(tokens_in(row.usage) for row in rows[:JOBS_SCANNED_MAX]),
        labels=_totals_by(jobs, lambda job: label_text.decode(job.labels).get(label_key, ""))
        if label_key
        else msgspec.UNSET,
    )


def workflow_cost(tx: Transaction, runtime: Runtime, caller: Caller, request: WorkflowRef) -> WorkflowCost:
    """Add up the cost of a task, its retries and their children, in the queues that the caller can read."""
    task = tasks.readable_survivor(tx, caller, tasks.readable_task(tx, caller, request.task_id))
    queues = {row.queue for row in tasks.visible_queues(tx, caller) if sees_queue(caller, row.name)}
    all_rows: list[ModelUsage] = tx.all(
        "workflow_usage", serial=Lineages(tx, [task.serial]).origin(task.serial)
    )
    rows = [row for row in all_rows if row.queue in queues]
    budget = budgets.of_task(tx, task)
    usages = [usage for row in rows for usage in msgspec.json.decode(row.usages, type=list[msgspec.Raw])]
    return WorkflowCost(
        usd=sum(row.cost_usd for row in rows),
        tokens=sum(tokens_in(bytes(usage).decode()) for usage in usages),
        unpriced_models=sorted({row.model for row in rows if row.unpriced}),
        budget=budget.to_model() if budget else None,
        calls=len(usages),
    )


def costliest_runs(
    tx: Transaction, runtime: Runtime, caller: Caller, period: tuple[int, int]
) -> list[tuple[TaskRow, str, RunCost]]:
    """List the runs that spent most between two times in microseconds, each with its first task and title."""
    queues = tasks.queue_filter(tx, caller, None)
    runs: list[RunCost] = tx.all(
        "costliest_runs",
        since=period[0],
        until=period[1],
        queues=queues,
        jobs=JOBS_SCANNED_MAX,
        limit=RUNS_MAX,
    )
    rows = tasks.numbered(tx, {run.origin for run in runs})
    title_of = titles(tx, caller, list(rows.values()))
    return [(rows[run.origin], title_of.get(run.origin, ""), run) for run in runs]


def _as_daily_cost(job: JobCost) -> DailyCost:
    """Wrap a single LLM call's cost in a `DailyCost`, so that it can be summed with daily totals."""
    day = job.created_at // removed_tasks.DAY_US
    unpriced = int(job.cost_usd is None)
    return DailyCost(
        day,
        job.queue,
        job.worker or "",
        job.model,
        jobs=1,
        unpriced=unpriced,
        cost_usd=job.cost_usd or 0,
        labels=job.labels,
    )


def _totals_by(jobs: Sequence[DailyCost], name: Callable[[DailyCost], str]) -> list[Cost]:
    """Add up the costs in groups, using the function `name` as the key.

    The most expensive group comes first.
    """
    groups = group_by(jobs, name)
    sums = [
        Cost(
            name=key,
            cost_usd=sum(job.cost_usd for job in group),
            jobs=sum(job.jobs for job in group),
            unpriced=sum(job.unpriced for job in group),
        )
        for key, group in groups.items()
    ]
    return sorted(sums, key=lambda cost: (-cost.cost_usd, cost.name))
