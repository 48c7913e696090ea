"""The `team_jobs` operation, which finds the latest jobs.

A job is the tree of tasks that a lead (the agent that the user talks to) has delegated in one conversation or
for one task. Their `ORIGIN` label identifies that conversation or task, and their `DEPTH` label is 1 if the
lead delegated them itself. The tasks of a plan's run have these labels too. Any other change forms a job with
the tasks that are linked to it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import islice
from typing import Final

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.changes import reading
from tessera.core.canonical_json import json_text
from tessera.core.limits import INTEGER_MAX
from tessera.core.runtime import Runtime
from tessera.core.states import STATES
from tessera.core.task_addresses import DEPTH, ORIGIN
from tessera.core.text.label_text import value_of
from tessera.monitoring.workflows.members import Workflow, workflow
from tessera.monitoring.workflows.models import ListTeamJobs, TeamJobs
from tessera.queue.models import TaskRef
from tessera.queue.rows import TaskRow
from tessera.queue.state import label_index, tasks
from tessera.storage.port import Transaction

JOBS_MAX: Final = 5
SEARCHED_MAX: Final = 1_000  # delegated tasks in which the latest jobs are sought
SKIPPED_MAX: Final = 100  # jobs that are read, only to find that they belong to another page


def team_jobs(tx: Transaction, runtime: Runtime, caller: Caller, request: ListTeamJobs) -> TeamJobs:
    """List the latest jobs, or the job of one task, in the queues that the caller can read.

    The list has the jobs of leads and of plans. Every change belongs to a job, which is found by its id. An
    API key that belongs to a workspace gets none.
    """
    if request.task_id:
        flows = [workflow(tx, runtime, caller, TaskRef(request.task_id))]
    else:
        flows = [flow for _, flow in islice(latest(tx, runtime, caller), JOBS_MAX) if flow]
    if not any(flow.is_job for flow in flows):
        return TeamJobs([])
    from tessera.monitoring.workflows.jobs import Job  # imported lazily, because most stores have no jobs

    jobs = (Job(tx, caller, flow) for flow in flows if flow.is_job)
    return TeamJobs([job.view(request.limit, focus=bool(request.task_id)) for job in jobs])


def latest(
    tx: Transaction,
    runtime: Runtime,
    caller: Caller,
    before: int | None = None,
    searches: int = 1,
    omitted: Collection[str] = (),
    *,
    has_lone_changes: bool = False,
) -> Iterator[tuple[int, Workflow | None]]:
    """Yield the jobs, newest first, each with the serial of the newest task that its lead has delegated.

    To continue after a job, pass its serial as `before`. If the `searches` end before the tasks do, the last
    item has the serial from which to continue, and no job. Jobs with an origin or a task in `omitted` are
    left out. Changes without an origin count only with `has_lone_changes`.
    """
    filters = dict(queues=tasks.queue_filter(tx, caller, None), kind=None, effect=None)
    filters["states"] = json_text(list(range(len(STATES))))
    seen: set[str] = set()
    coding_queues = _coding_queues(tx, caller) if has_lone_changes else []
    start = before
    skipped = 0
    for _ in range(searches):
        rows = label_index.candidates(tx, [f"{DEPTH}=1"], filters, before, SEARCHED_MAX, oldest_first=False)
        if coding_queues:
            rows = _with_changes(tx, rows, {**filters, "queues": json_text(coding_queues)}, before)
        for row in rows:
            before = row.serial
            name = value_of(row.labels, ORIGIN) or (row.task_id if has_lone_changes else None)
            if name is None or name in seen or name in omitted:
                continue
            flow = workflow(tx, runtime, caller, TaskRef(row.task_id))
            names = flow.names
            seen.update([name], names)
            firsts = (
                each for each in flow.members if each.is_from_lead or (has_lone_changes and each.is_change)
            )
            newest = max((member.serial for member in firsts), default=0)
            if flow.is_job and names.isdisjoint(omitted) and (start is None or newest < start):
                yield row.serial, flow
            elif (skipped := skipped + 1) >= SKIPPED_MAX:
                yield row.serial, None
                return
        if len(rows) < SEARCHED_MAX:
            return
    yield before or 0, None


def _coding_queues(tx: Transaction, caller: Caller) -> list[int]:
    readable = {row.queue for row in tasks.visible_queues(tx, caller) if grants.sees_queue(caller, row.name)}
    return sorted(readable & reading.coding_queues(tx))


def _with_changes(
    tx: Transaction, rows: list[TaskRow], filters: dict[str, object], before: int | None
) -> list[TaskRow]:
    """Merge a page of delegated tasks with a page of the coding queues' tasks, newest first."""
    page = tx.all(
        "latest_tasks_of", before=before or INTEGER_MAX, limit=SEARCHED_MAX, awake_at=None, **filters
    )
    merged = {row.serial: row for row in (*rows, *page)}
    return [merged[serial] for serial in sorted(merged, reverse=True)[:SEARCHED_MAX]]
