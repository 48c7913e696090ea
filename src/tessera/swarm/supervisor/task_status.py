"""The status of each of the user's tasks.

In the store, one such task can be many: the original, a successor for each requeue, a task for each time that
its branch was sent back, and a landing for each finished branch. The last of these decides the status.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from tessera.core.limits import PAGE_MAX
from tessera.library import Tessera
from tessera.plans import JOIN_KIND, REPLACED
from tessera.swarm import blockers
from tessera.swarm.dependencies import blocked
from tessera.swarm.landing import outcomes
from tessera.swarm.landing import tasks as landing_tasks
from tessera.swarm.pull_requests import state as pull_requests
from tessera.triage.models import FoundTask

_NOT_LANDED: Final = '"landed":null'  # in the stored output of a landing that was sent back or refused


class Status(StrEnum):
    """What has become of a task. The values appear in the summary."""

    LANDED = "landed"
    UNCHANGED = "finished without changes"
    FAILED = "failed"  # including work that could not land
    BLOCKED = "blocked"
    WAITING = "waiting"  # for an answer, another task or a pull request
    TO_DO = "to do"
    CANCELLED = "cancelled"
    DISMISSED = "dismissed"
    REPLACED = "replaced"  # by a later task of the same issue; the summary omits it


@dataclass(frozen=True)
class UserTask:
    """One task as the user sees it."""

    task_ids: list[str]  # of the original, its requeues and its send-backs
    last: FoundTask  # the task or landing that decides the status
    status: Status
    reason: str = ""  # why it failed or is blocked
    blockage: blocked.Blockage | None = None  # set if a failed dependency blocks it
    pull_request: pull_requests.Link | None = None  # only while it is open


def of_queue(store: Tessera, queue: str) -> list[UserTask]:
    """Return the user's tasks in a queue, oldest first."""
    return _Snapshot(store, (queue, landing_tasks.queue_for(queue))).user_tasks()


def find_all(store: Tessera, queue: str, **filters: Any) -> Iterator[FoundTask]:
    """Yield all tasks of a queue that match the filters of `find_tasks`, oldest first."""
    after = None
    while True:
        page = store.find_tasks(queue=queue, sort="oldest", limit=PAGE_MAX, after=after, **filters)
        yield from page.tasks
        if (after := page.next) is None:
            return


class _Snapshot:
    """A queue and its landings, read in pages. Only a landing that did not land needs its own request."""

    def __init__(self, store: Tessera, queues: Sequence[str]) -> None:
        self._queue, landings = queues
        self._tasks = {task.task_id: task for queue in queues for task in find_all(store, queue)}
        self._unresolved = {
            task.task_id for queue in queues for task in find_all(store, queue, state="dead", unresolved=True)
        }
        self._problems = {
            question.task_id: question.question
            for queue in queues
            for question in blockers.open_questions(store, queue)
        }
        self._links = {
            task.task_id: state.link for task, state in pull_requests.waiting(store, landings) if state.link
        }
        self._blockages = {
            task_id: blockage for blockage in blocked.read(store, queues) for task_id in blockage.task_ids
        }
        self._replaced = {
            task.task_id
            for task in blocked.tasks_in(store, self._queue, "cancelled")
            if task.cancel_reason == REPLACED
        }
        self._outcomes = {
            landing.task_id: outcomes.parse(store.results(landing.task_id)[-1].output)
            for landing in find_all(store, landings, state="done", text=_NOT_LANDED)
        }

    def user_tasks(self) -> list[UserTask]:
        found: dict[str, UserTask] = {}  # by the deciding task
        counted = set(self._replaced)
        for task in self._tasks.values():  # oldest first, so a task precedes those that continue it
            if task.queue == self._queue and task.task_id not in counted and task.kind != JOIN_KIND:
                ids: list[str] = []
                last, status, reason = self._follow(task, ids)
                if last.task_id in found:  # `requeued_as` skips the earlier of several requeues
                    found[last.task_id].task_ids.append(task.task_id)
                else:
                    blockage, link = self._blockages.get(last.task_id), self._links.get(last.task_id)
                    found[last.task_id] = UserTask(ids, last, status, reason, blockage, link)
                counted.update(ids)
        return list(found.values())

    def _follow(self, task: FoundTask, ids: list[str]) -> tuple[FoundTask, Status, str]:
        """Return the deciding task, the status and the reason. Add the tasks on the way to `ids`."""
        task = self._latest(task, ids)
        if task.state != "done":
            return self._unfinished(task, if_cancelled=Status.CANCELLED)
        landing = self._tasks.get(landing_tasks.landing_id(task.task_id))
        if landing is None:
            return task, Status.UNCHANGED, ""
        landing = self._latest(landing, [])
        if landing.state != "done":
            return self._unfinished(landing, if_cancelled=Status.FAILED)
        outcome = self._outcomes.get(landing.task_id)
        if isinstance(outcome, outcomes.Refused):
            return landing, Status.FAILED, outcome.why
        if not isinstance(outcome, outcomes.SentBack):
            return landing, Status.LANDED, ""
        again = self._tasks.get(outcome.sent_back_as)  # missing if another machine has only just enqueued it
        return (landing, Status.TO_DO, "") if again is None else self._follow(again, ids)

    def _latest(self, task: FoundTask, ids: list[str]) -> FoundTask:
        """Follow a task's requeues."""
        ids.append(task.task_id)
        while task.requeued_as in self._tasks:
            task = self._tasks[task.requeued_as]
            ids.append(task.task_id)
        return task

    def _unfinished(self, task: FoundTask, if_cancelled: Status) -> tuple[FoundTask, Status, str]:
        if task.state == "cancelled":
            return task, if_cancelled, "its landing was cancelled"
        if task.state == "dead":
            status = Status.FAILED if task.task_id in self._unresolved else Status.DISMISSED
            return task, status, task.last_error or ""
        if task.task_id in self._blockages:
            return task, Status.BLOCKED, ""
        if task.task_id in self._problems:
            return task, Status.BLOCKED, self._problems[task.task_id]
        if task.task_id in self._links:
            return task, Status.WAITING, ""
        return task, Status.WAITING if task.state == "waiting" else Status.TO_DO, ""
