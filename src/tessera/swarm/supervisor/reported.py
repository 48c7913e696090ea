"""Load tasks with their pull request and issue details, for `status`, `top` and the summary of `up`.

These details cost extra queries per task, so the frequently polled `task_status` module leaves them out.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import replace
from typing import Final

from tessera.core.errors import NotFound
from tessera.core.limits import PAGE_MAX
from tessera.library import Tessera
from tessera.swarm.dependencies import task_status
from tessera.swarm.dependencies.task_status import Status, UserTask
from tessera.swarm.issues.tasks import id_of, latest_id
from tessera.swarm.lifecycle import tasks as landing_tasks
from tessera.swarm.lifecycle.pull_request_state import link_of
from tessera.user_tasks.names import WITHDRAWN

_ISSUE_TASK: Final = re.compile(r"(.+-issue-\d+)(?:\.(\d+))?")
_STOPPED: Final = (Status.FAILED, Status.CANCELLED, Status.DISMISSED)


def of_queue(store: Tessera, queue: str) -> list[UserTask]:
    """Return the status of the tasks in `queue`, each with its open pull request, if any.

    A failed or cancelled task whose issue no longer needs work is reported as `CANCELLED`. If that issue has
    a newer task, the old task is reported as `REPLACED` instead.
    """
    tasks = task_status.of_queue(store, queue)
    newest = dict(sorted(filter(None, map(_issue_and_generation, tasks))))
    return [_detailed(store, task, newest) for task in tasks]


def _detailed(store: Tessera, task: UserTask, newest: dict[str, int]) -> UserTask:
    with suppress(NotFound):  # retention has just removed it
        if task.status in _STOPPED and _is_withdrawn(store, task):
            issue = _issue_and_generation(task)
            is_replaced = issue is not None and issue[1] < newest[issue[0]]
            return replace(task, status=Status.REPLACED if is_replaced else Status.CANCELLED, reason="")
        if _may_have_pull_request(task) and (link := link_of(store, store.task(task.last.task_id))):
            return replace(task, pull_request=link)
    return task


def _issue_and_generation(task: UserTask) -> tuple[str, int] | None:
    match = _ISSUE_TASK.fullmatch(id_of(task))
    return (match[1], int(match[2] or 1)) if match else None


def _is_withdrawn(store: Tessera, task: UserTask) -> bool:
    """Return True if `task` came from an issue tracker, and the issue no longer needs work.

    That means the issue was closed, or lost the label that assigns it to the swarm. Return False if the task
    has been retried since.
    """
    return _issue_and_generation(task) is not None and any(
        note.text == WITHDRAWN and note.created_at >= task.last.created_at
        for note in store.notes(latest_id(task), limit=PAGE_MAX).notes
    )


def _may_have_pull_request(task: UserTask) -> bool:
    if task.pull_request or task.last.state in ("done", "cancelled") or task.status is Status.DISMISSED:
        return False
    is_new = not task.last.attempts and task.last.task_id == landing_tasks.landing_id(task.task_ids[-1])
    was_sent_back = any(landing_tasks.original_id(task_id) != task_id for task_id in task.task_ids)
    return was_sent_back or (task.last.kind == landing_tasks.KIND and not is_new)
