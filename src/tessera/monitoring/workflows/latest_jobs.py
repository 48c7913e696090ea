"""The `team_jobs` operation, which finds the latest jobs.

A job is the tree of tasks that a lead (the agent that the user talks to) has delegated in one conversation or
for one task. Their `ORIGIN` label identifies that conversation or task, and their `DEPTH` label is 1 if the
lead delegated them itself.
"""

from __future__ import annotations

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


def team_jobs(tx: Transaction, runtime: Runtime, caller: Caller, request: ListTeamJobs) -> TeamJobs:
    """List the latest jobs, or the job of one task, in the queues that the caller can read.

    A job is a tree of the tasks that a lead has delegated. An API key that belongs to a workspace gets none.
    """
    if request.task_id:
        flows = [workflow(tx, runtime, caller, TaskRef(request.task_id))]
    else:
        flows = _latest(tx, runtime, caller)
    if not any(flow.is_job for flow in flows):
        return TeamJobs([])
    from tessera.monitoring.workflows.jobs import Job  # imported lazily, because most stores have no jobs

    jobs = (Job(tx, caller, flow) for flow in flows if flow.is_job)
    return TeamJobs([job.view(request.limit, focus=bool(request.task_id)) for job in jobs])


def _latest(tx: Transaction, runtime: Runtime, caller: Caller) -> list[Workflow]:
    filters = dict(queues=tasks.queue_filter(tx, caller, None), kind=None, effect=None)
    filters["states"] = json_text(list(range(len(STATES))))
    flows: list[Workflow] = []
    seen_origins: set[str | None] = {None}
    for row in label_index.candidates(tx, [f"{DEPTH}=1"], filters, None, SEARCHED_MAX, oldest_first=False):
        if len(flows) < JOBS_MAX and (origin := value_of(row.labels, ORIGIN)) not in seen_origins:
            flows.append(workflow(tx, runtime, caller, TaskRef(row.task_id)))
            seen_origins.update([origin], (member.origin for member in flows[-1].members))
    return flows
