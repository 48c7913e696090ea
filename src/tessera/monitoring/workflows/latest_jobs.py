"""The `team_jobs` operation, which finds the latest jobs.

A job is the tree of tasks that a lead (the agent that the user talks to) has delegated in one conversation or
for one task. Their `ORIGIN` label identifies that conversation or task, and their `DEPTH` label is 1 if the
lead delegated them itself.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from itertools import islice
from typing import Final

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.runtime import Runtime
from tessera.core.states import STATES
from tessera.core.task_addresses import DEPTH, ORIGIN
from tessera.core.text.label_text import value_of
from tessera.monitoring.workflows.members import Workflow, workflow
from tessera.monitoring.workflows.models import ListTeamJobs, TeamJobs
from tessera.queue.models import TaskRef
from tessera.queue.state import label_index, tasks
from tessera.storage.port import Transaction

JOBS_MAX: Final = 5
SEARCHED_MAX: Final = 1_000  # delegated tasks in which the latest jobs are sought
SKIPPED_MAX: Final = 100  # jobs that are read, only to find that they belong to another page


def team_jobs(tx: Transaction, runtime: Runtime, caller: Caller, request: ListTeamJobs) -> TeamJobs:
    """List the latest jobs, or the job of one task, in the queues that the caller can read.

    A job is a tree of the tasks that a lead has delegated. An API key that belongs to a workspace gets none.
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
    omitted: Container[str | None] = (),
) -> Iterator[tuple[int, Workflow | None]]:
    """Yield the jobs, newest first, each with the serial of the newest task that its lead has delegated.

    To continue after a job, pass its serial as `before`. If the `searches` end before the tasks do, the last
    item has the serial from which to continue, and no job. Jobs with an origin in `omitted` are left out.
    """
    filters = dict(queues=tasks.queue_filter(tx, caller, None), kind=None, effect=None)
    filters["states"] = json_text(list(range(len(STATES))))
    seen_origins: set[str | None] = {None}
    start = before
    skipped = 0
    for _ in range(searches):
        rows = label_index.candidates(tx, [f"{DEPTH}=1"], filters, before, SEARCHED_MAX, oldest_first=False)
        for row in rows:
            before = row.serial
            if (origin := value_of(row.labels, ORIGIN)) in seen_origins or origin in omitted:
                continue
            flow = workflow(tx, runtime, caller, TaskRef(row.task_id))
            seen_origins.update([origin], (member.origin for member in flow.members))
            newest = max((member.serial for member in flow.members if member.is_from_lead), default=0)
            is_omitted = any(member.origin in omitted for member in flow.members)
            if flow.is_job and not is_omitted and (start is None or newest < start):
                yield row.serial, flow
            elif (skipped := skipped + 1) >= SKIPPED_MAX:
                yield row.serial, None
                return
        if len(rows) < SEARCHED_MAX:
            return
    yield before or 0, None
