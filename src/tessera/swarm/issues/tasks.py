"""Create, find and cancel the tasks that belong to a repository's issues.

An issue's task has the fixed id `REPO-issue-NUMBER`, such as `shop-issue-7`, which prevents duplicates.
Closing the issue or removing its trigger label ends that task for good. If the issue is later reopened or
labelled again, it gets a new task: `shop-issue-7.2`, then `shop-issue-7.3`, and so on.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress

import msgspec

from tessera.core.errors import InvalidState, NotFound
from tessera.core.limits import PAGE_MAX
from tessera.core.safe_text import shortened
from tessera.library import Tessera
from tessera.queue.titles import TITLE_CHARS
from tessera.swarm.dependencies import task_status
from tessera.swarm.dependencies.task_status import UserTask
from tessera.swarm.forges.model import Issue
from tessera.swarm.issues.text import TaskText
from tessera.swarm.lifecycle import resolution
from tessera.swarm.lifecycle import tasks as landing_tasks
from tessera.swarm.lifecycle.origin import ORIGIN, Origin
from tessera.swarm.lifecycle.resolution import State
from tessera.user_tasks.names import WITHDRAWN


class IssueTasks:
    """Creates, finds and cancels the tasks of one repository's issues."""

    def __init__(self, store: Tessera, queue: str, repository: str, worker: str) -> None:
        self._store = store
        self._queue = queue
        self._repository = repository
        self._worker = worker
        self._ended: dict[str, bool] = {}  # by task id
        name = re.sub(r"[^a-z0-9]+", "-", repository.rpartition("/")[2].lower()).strip("-")
        self._prefix = f"{name[:60] or 'repository'}-issue-"
        self._pattern = re.compile(rf"{self._prefix}(\d+)(?:\.(\d+))?")

    def latest(self) -> dict[int, UserTask]:
        """Return the newest task of each issue, by the issue's number."""
        found = {}
        for task in task_status.of_queue(self._store, self._queue):
            if match := self._pattern.fullmatch(id_of(task)):
                found[int(match[1]), int(match[2] or 1)] = task
        return {number: found[number, generation] for number, generation in sorted(found)}

    def next_id(self, number: int, previous: str | None) -> str:
        """Return the id for an issue's next task: `NAME-issue-7` at first, then `NAME-issue-7.2`, etc."""
        match = self._pattern.fullmatch(previous or "")
        return f"{self._prefix}{number}" + (f".{int(match[2] or 1) + 1}" if match else "")

    def enqueue(self, task_id: str, issue: Issue, text: TaskText, depends_on: Sequence[str]) -> bool:
        """Create the task for `issue`, and return True on success.

        If a deleted task once had `task_id`, create nothing and return False.
        """
        origin = Origin(self._repository, issue.number, issue.url)
        self._store.enqueue(
            queue=self._queue,
            kind="task",
            task_id=task_id,
            title=shortened(text.title, TITLE_CHARS) or None,
            brief={"do": text.text, ORIGIN: msgspec.to_builtins(origin)},
            depends_on=list(depends_on),
        )
        try:
            self._store.task(task_id)
        except NotFound:
            return False
        return True

    def has_ended(self, task: UserTask) -> bool:
        """Return True if Tessera has stopped tracking `task`, for example because its issue was closed."""
        if (task_id := id_of(task)) not in self._ended:
            self._ended[task_id] = any(map(self._has_note, task.task_ids))
        return self._ended[task_id]

    def mark_ended(self, task: UserTask) -> None:
        """Mark `task` as ended, so that later polls stop tracking it and updating its issue."""
        with suppress(NotFound):
            self._store.note(WITHDRAWN, latest_id(task), worker=self._worker)
        self._ended[id_of(task)] = True

    def cancel(self, task_id: str) -> None:
        """Cancel a task's remaining work, including its retries, review rounds, merge and subtasks."""
        while (current := resolution.resolve(self._store, task_id)) and current.task:
            if current.state not in (State.UNFINISHED, State.LANDING):
                for member in landing_tasks.lineage_of(self._store, current.task):
                    for child in member.children:
                        self.cancel(child)
                return
            with suppress(InvalidState):  # it has just ended
                self._store.cancel((current.landing or current.task).task_id, WITHDRAWN)

    def _has_note(self, task_id: str) -> bool:
        with suppress(NotFound):
            return any(note.text == WITHDRAWN for note in self._store.notes(task_id, limit=PAGE_MAX).notes)
        return False


def latest_id(task: UserTask) -> str:
    """Return the id of the newest task among `task`'s retries and review rounds."""
    return task.task_ids[-1]


def id_of(task: UserTask) -> str:
    """Return the id under which `task` was first enqueued, before any retries or review rounds.

    This works even if the retention policy has deleted the original task.
    """
    return landing_tasks.original_id(task.task_ids[0])
