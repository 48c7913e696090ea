"""Work out the status of the user's tasks, through the public API of a local or remote store."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from msgspec import UNSET

from tessera.changes import stored
from tessera.changes.chains import Chain, Snapshot
from tessera.changes.chains import Status as Status
from tessera.changes.names import LEFT_PLAN
from tessera.core.documents import lenient
from tessera.landing.dependencies import blocked
from tessera.landing.lifecycle import pull_request_state as pull_requests
from tessera.landing.lifecycle import tasks as landing_tasks
from tessera.landing.lifecycle.tasks import find_all, tasks_in
from tessera.landing.lifecycle.work import stored_output
from tessera.library import Tessera
from tessera.monitoring.triage.models import FoundTask
from tessera.repository import blockers

UNFINISHED: Final = (Status.BLOCKED, Status.WAITING, Status.TO_DO)


@dataclass(frozen=True)
class UserTask:
    """A task as the user sees it: the original task together with its retries and its merge tasks."""

    task_ids: list[str]  # of the original, its requeues and its send-backs
    first: FoundTask
    last: FoundTask  # the task or landing that decides the status
    status: Status
    reason: str = ""  # why it failed or is blocked
    blockage: blocked.Blockage | None = None  # set if a failed dependency blocks it
    pull_request: pull_requests.Link | None = None  # only while it is open
    landed: stored.Landed | None = None
    started_ids: tuple[str, ...] = ()  # of the tasks and landings that were claimed, and so may have costs

    @property
    def own_id(self) -> str:
        """The id for commands: the original's, or that of its newest retry if it has stopped itself."""
        if self.first.state == "done":
            return self.task_ids[0]
        retries = [each for each in self.task_ids if landing_tasks.original_id(each) == each]
        return (retries or self.task_ids)[-1]


def of_queue(store: Tessera, queue: str) -> list[UserTask]:
    """Return the status of each task in `queue`, oldest first.

    Retries and merge tasks are folded into the entry of the original task.
    """
    landings = landing_tasks.queue_for(queue)
    queues = (queue, landings)
    chains = _chains(store, queue, landings)
    problems = {
        asked.task_id: asked.question for name in queues for asked in blockers.open_questions(store, name)
    }
    links = {task.task_id: state.link for task, state in pull_requests.waiting(store, landings) if state.link}
    blockages = {task_id: each for each in blocked.read(store, queues) for task_id in each.task_ids}
    # The store counts a dependent as ready while the work that it needs has yet to land.
    pending = {
        task.task_id
        for chain in chains
        if chain.status in UNFINISHED and chain.last is not chain.tasks[0]
        for task in chain.tasks
    }
    ready = tasks_in(store, queue, "ready") if pending else ()
    postponed = {task.task_id for task in ready if not pending.isdisjoint(task.depends_on)}
    found = []
    for chain in chains:
        last_id = chain.last.task_id
        status = chain.status
        reason = chain.reason
        if status in UNFINISHED:
            if last_id in blockages:
                status = Status.BLOCKED
            elif last_id in problems:
                status = Status.BLOCKED
                reason = problems[last_id]
            elif last_id in links or last_id in postponed:
                status = Status.WAITING
        found.append(
            UserTask(
                task_ids=[task.task_id for task in chain.tasks],
                first=chain.tasks[0],
                last=chain.last,
                status=status,
                reason=reason,
                blockage=blockages.get(last_id),
                pull_request=links.get(last_id),
                landed=chain.outcome if isinstance(chain.outcome, stored.Landed) else None,
                started_ids=tuple(each.task_id for each in (*chain.tasks, *chain.landings) if each.attempts),
            )
        )
    return found


def tally(tasks: Iterable[UserTask]) -> str:
    """Return the number of tasks with each status, such as "3 landed, 1 failed"."""
    counts = Counter[Status](task.status for task in tasks if task.status is not Status.REPLACED)
    return tally_of(counts) or "no tasks"


def tally_of(counts: Mapping[Status, int]) -> str:
    """Format numbers of tasks in the order of `Status`."""
    return ", ".join(f"{counts[status]:,} {status}" for status in Status if counts.get(status))


def is_success(tasks: Iterable[UserTask], listed: Container[str], since: str) -> bool:
    """Return False if a task is unfinished, has failed after `since`, or is in `listed` and has failed."""
    return not any(
        task.status in UNFINISHED
        or (task.status is Status.FAILED and (task.task_ids[0] in listed or task.last.updated_at >= since))
        for task in tasks
    )


def _chains(store: Tessera, queue: str, landings: str) -> list[Chain[FoundTask]]:
    members = [*find_all(store, queue), *find_all(store, landings, outputs=True)]
    unresolved = {
        task.task_id
        for name in (queue, landings)
        for task in find_all(store, name, state="dead", unresolved=True)
    }
    replaced = {
        task.task_id for task in tasks_in(store, queue, "cancelled") if task.cancel_reason in LEFT_PLAN
    }
    outcomes = {
        task.task_id: stored.outcome_in(
            stored_output(store, task.task_id)
            if task.output_json is UNSET
            else lenient.decode(task.output_json, object)
        )
        for task in members
        if task.queue == landings and task.state == "done"
    }
    return Snapshot([(task, task.requeued_as) for task in members], outcomes, unresolved).chains(
        [queue], replaced
    )
