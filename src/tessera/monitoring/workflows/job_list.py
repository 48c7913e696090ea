"""List jobs for the web UI: first those that need the user, however old they are, and then the others.

`latest_jobs.py` explains which tasks form a *job*. The store has no record of it, so jobs are found through
their tasks, and only those of one page are read in full.

Why: docs/decisions/web-ui.md#a-job-is-a-workflow
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

from msgspec import Struct

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.changes.loading import Loader, Positions, coding_queues
from tessera.changes.names import with_landing_queues
from tessera.changes.state import Need
from tessera.core.canonical_json import json_text
from tessera.core.runtime import Runtime
from tessera.core.task_addresses import DEPTH, ORIGIN
from tessera.core.text.label_text import value_of
from tessera.monitoring.workflows.jobs import Job
from tessera.monitoring.workflows.latest_jobs import latest
from tessera.monitoring.workflows.members import workflow
from tessera.monitoring.workflows.models import TeamJob
from tessera.queue.models import TaskRef
from tessera.queue.state import tasks
from tessera.storage.port import Transaction

NEEDS_SHOWN_MAX: Final = 3  # tasks of each job
CANDIDATES_MAX: Final = 1_000  # tasks that may need the user, from each source
SEARCHES_MAX: Final = 20  # for one page of the latest jobs
_DELEGATED: Final = json_text([f"{DEPTH}={depth}" for depth in (1, 2, 3)])


class AskJobs(Struct, frozen=True):
    """A request for up to `waiting` jobs that need the user, and up to `latest` others.

    The first list omits its first `skip` entries, and the second continues from `before`.
    """

    waiting: int
    latest: int
    skip: int = 0
    before: int | None = None


class Jobs(NamedTuple):
    """A page of jobs. Each has only its most urgent tasks.

    Attributes:
        waiting: Those that need the user: failures last, and otherwise the longest wait first.
        waiting_count: The number of such jobs from this page on.
        is_count_partial: True if there may be more of them than were counted.
        next_skip: The `skip` of the next page of such jobs, if there is one.
        latest: The others, newest first.
        next_before: The `before` of the next page of the others, if there is one.
    """

    waiting: list[TeamJob]
    waiting_count: int
    is_count_partial: bool
    next_skip: int | None
    latest: list[TeamJob]
    next_before: int | None


def list_jobs(tx: Transaction, runtime: Runtime, caller: Caller, request: AskJobs) -> Jobs:
    """Return a page of the jobs in the queues that the caller can read."""
    pending, is_partial = _waiting_tasks(tx, caller)
    entries = list(pending.items())
    waiting: list[TeamJob] = []
    shown: set[str] = set()  # origins and task ids, of which a job may have several
    position = request.skip
    while position < len(entries) and len(waiting) < request.waiting:
        origin, task_id = entries[position]
        position += 1
        if origin not in shown:
            flow = workflow(tx, runtime, caller, TaskRef(task_id))
            shown.update(flow.names)
            waiting += [Job(tx, caller, flow).view(NEEDS_SHOWN_MAX)] if flow.is_job else []
    remaining = sum(origin not in shown for origin, _ in entries[position:])
    others, next_before = _others(tx, runtime, caller, request, pending) if request.latest else ([], None)
    next_skip = position if remaining else None
    return Jobs(waiting, len(waiting) + remaining, is_partial, next_skip, others, next_before)


def _waiting_tasks(tx: Transaction, caller: Caller) -> tuple[dict[str, str], bool]:
    """Return the id of a task that needs the user for each origin, in order, and whether any were cut.

    A change without an origin is listed under its own id.
    """
    visible = tasks.visible_queues(tx, caller)
    queues = {row.name: row.queue for row in visible if grants.sees_queue(caller, row.name)}
    teams = coding_queues(tx, caller)
    names = with_landing_queues(teams)
    rows = tx.all(
        "tasks_that_may_need_user",
        queues=json_text(sorted(queues.values())),
        teams=json_text(sorted(queues[name] for name in names & queues.keys())),
        labels=_DELEGATED,
        limit=CANDIDATES_MAX,
    )
    if not (rows or teams):
        return {}, False
    candidates = tasks.numbered(tx, {row.value for row in rows}).values()
    loader = Loader(tx, caller, {row.queue for row in candidates})
    loader.add(candidates)
    loader.add_landing()  # a pull request that waits for the user asks no question
    positions = Positions(loader)
    found = []
    for each in positions.changes:
        task_id = each.row.task_id
        origin = value_of(each.row.labels, ORIGIN) or (task_id if each.is_coding else None)
        if origin and (position := positions.of(each)).state.need:
            found.append((position.state.need is Need.RETRY, position.since, origin, task_id))
    found.sort(key=lambda entry: entry[:2])
    return {origin: task_id for _, _, origin, task_id in found}, len(rows) >= CANDIDATES_MAX


def _others(
    tx: Transaction, runtime: Runtime, caller: Caller, request: AskJobs, waiting: Collection[str]
) -> tuple[list[TeamJob], int | None]:
    """Return the latest jobs without an origin in `waiting`, and the serial from which to continue."""
    jobs: list[TeamJob] = []
    for serial, flow in latest(
        tx, runtime, caller, request.before, SEARCHES_MAX, waiting, has_lone_changes=True
    ):
        if flow is None:
            return jobs, serial
        if len(jobs) == request.latest:
            return jobs, serial + 1
        jobs.append(Job(tx, caller, flow).view(1))
    return jobs, None
