"""Read the state of every change in a team's queue, through the API of a local or remote store.

This module collects the facts, including failed dependencies and pull requests, with a fixed number of
requests for each queue. `tessera.changes.state` decides what they mean.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property

from tessera.changes.change import LEFT_PLAN, Change, Ending
from tessera.changes.lookups import all_changes, calls_of, facts_of
from tessera.changes.models import StoredChange
from tessera.changes.state import UNFINISHED, Facts, State, Status, state_of, tally
from tessera.changes.stored import Landed
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.grouping import group_by
from tessera.core.names import LANDING_QUEUE_SUFFIX
from tessera.core.redaction import redact
from tessera.landing.dependencies import blocked
from tessera.landing.lifecycle import pull_request_state
from tessera.library import Tessera
from tessera.queue.models import TaskView
from tessera.repository import blockers


@dataclass(frozen=True)
class UserTask:
    """A change, with what a report needs to know about it."""

    stored: StoredChange
    facts: Facts
    blockage: blocked.Blockage | None = None  # set if a failed dependency blocks it
    pull_request: pull_request_state.Link | None = None  # only while it is open
    calls: tuple[StoredChange, ...] = ()  # the earlier calls of a workflow whose work it has, oldest first

    @cached_property
    def state(self) -> State:
        """Where the work is, and whether it needs the user."""
        return state_of(self.change, self.facts)

    @property
    def status(self) -> Status:
        """The word that reports use."""
        return self.state.status

    @property
    def change(self) -> Change:
        """Its stored state."""
        return self.stored.change

    @property
    def task(self) -> TaskView:
        """Its newest task."""
        return self.stored.task

    @property
    def origin(self) -> StoredChange:
        """The change under whose id and title it is reported: itself, or a workflow's first call."""
        return self.calls[0] if self.calls else self.stored

    @property
    def change_id(self) -> str:
        """The id under which it is reported."""
        return self.origin.change.change_id

    @property
    def title(self) -> str:
        """The title under which it is reported."""
        return self.origin.title

    @cached_property
    def task_ids(self) -> list[str]:
        """The ids of all its tasks, oldest first."""
        return [task_id for each in (*self.calls, self.stored) for task_id in each.task_ids]

    @property
    def landed(self) -> Landed | None:
        """Where the work has landed, if it has."""
        return self.change.landed

    @property
    def reason(self) -> str:
        """Why it failed or was rejected, or the problem that blocks it."""
        if self.status is Status.REJECTED:
            return self.task.cancel_reason or ""
        if self.task.state == "dead":
            return redact(self.task.last_error or "")
        return self.facts.problem.question if self.facts.problem and not self.blockage else ""


def of_queue(store: Tessera, queue: str, *, with_replaced: bool = False) -> list[UserTask]:
    """Return each change in `queue`, oldest first. A workflow's call and its landing count as one."""
    changes = list(all_changes(store, queue))
    with suppress(Forbidden, NotFound, ScopeDenied):  # no workflow can have asked for a landing
        changes += all_changes(store, queue + LANDING_QUEUE_SUFFIX)
    changes = [each for each in changes if with_replaced or each.change.ending not in LEFT_PLAN]
    by_id = {task_id: each for each in changes for task_id in each.task_ids}
    tasks = []
    continued = set[str]()
    for task in reversed(of_changes(store, sorted(changes, key=lambda each: each.task.created_at))):
        calls = tuple(by_id[task_id] for task_id in calls_of(task.change) if task_id in by_id)
        own_call = by_id.get(task.change.source or "", task.stored)
        is_kept = task.change.ending is Ending.KEPT
        if not (is_kept and own_call.change.change_id in continued):
            tasks.append(replace(task, calls=calls))
        continued.update(call.change.change_id for call in calls)
    order = {each.change.change_id: number for number, each in enumerate(changes)}
    return sorted(tasks, key=lambda task: order[task.change_id])


def of_changes(store: Tessera, changes: Sequence[StoredChange]) -> list[UserTask]:
    """Add their questions, failed dependencies and pull requests to `changes`."""
    queues = sorted({each.task.queue for each in changes if not each.has_ended})
    open_questions = (each for queue in queues for each in blockers.all_open_questions(store, queue))
    questions = group_by(open_questions, lambda each: each.task_id)
    failures = blocked.read(store, queues) if queues else []
    blockages = {task_id: each for each in failures for task_id in each.task_ids}

    tasks = []
    for found in changes:
        task = found.task
        blockage = blockages.get(task.task_id)
        # Only the direct dependent of a failed task has a question about it.
        asked = questions.get(task.task_id) or ([blockage.question] if blockage else [])
        facts = facts_of(store, found, asked)
        is_closed = task.state in ("done", "cancelled") or facts.is_dismissed
        tasks.append(
            UserTask(found, facts, blockage, None if is_closed else pull_request_state.link_of(found))
        )
    return tasks


def tally_tasks(tasks: Iterable[UserTask]) -> str:
    """Return the number of tasks with each status, such as "3 landed, 1 failed"."""
    return tally(Counter(task.status for task in tasks))


def is_success(tasks: Iterable[UserTask], listed: Container[str], since: str) -> bool:
    """Return True if a run that began at `since` has succeeded. `listed` has the tasks of its plan.

    An earlier failure counts while it is listed. A rejection counts only in the run in which it happens.
    """
    for task in tasks:
        is_recent = task.task.updated_at >= since
        if task.status in UNFINISHED or (is_recent and task.status in (Status.FAILED, Status.REJECTED)):
            return False
        if task.status is Status.FAILED and task.change_id in listed:
            return False
    return True
