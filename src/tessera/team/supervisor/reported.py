"""Load tasks with their pull request and issue details, for `status`, `top` and the summary of `up`.

These details cost extra queries per task, so the frequently polled `task_status` module leaves them out.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace

from tessera.changes.chains import STOPPED, Status
from tessera.core.errors import NotFound
from tessera.landing.dependencies import task_status
from tessera.landing.dependencies.task_status import UserTask
from tessera.landing.issues.tasks import is_withdrawn
from tessera.landing.lifecycle import tasks as landing_tasks
from tessera.landing.lifecycle.origin import generation_of
from tessera.landing.lifecycle.pull_request_state import link_of
from tessera.library import Tessera


def tasks_of(store: Tessera, queue: str) -> list[UserTask]:
    """Return the status of the tasks in `queue`, each with its open pull request, if any.

    A failed or cancelled task whose issue no longer needs work is reported as `CANCELLED`. If that issue has
    a newer task, the old task is reported as `REPLACED` instead.
    """
    tasks = task_status.of_queue(store, queue)
    newest = dict(sorted(filter(None, (generation_of(task.task_ids[0]) for task in tasks))))
    return [_with_forge_details(store, task, newest) for task in tasks]


def own_ids(tasks: Iterable[UserTask]) -> dict[str, str]:
    """Return the id that the user knows for the latest retry, round or landing of each task."""
    return {task.last.task_id: task.own_id for task in tasks}


def _with_forge_details(store: Tessera, task: UserTask, newest: dict[str, int]) -> UserTask:
    with suppress(NotFound):  # retention has just removed it
        issue = generation_of(task.task_ids[0])
        if issue and task.status in STOPPED and is_withdrawn(store, task):
            is_replaced = issue[1] < newest[issue[0]]
            return replace(task, facts=replace(task.facts, is_withdrawn=True, is_replaced=is_replaced))
        if _may_have_pull_request(task) and (link := link_of(store, store.task(task.last.task_id))):
            return task.with_pull_request(link)
    return task


def _may_have_pull_request(task: UserTask) -> bool:
    if task.pull_request or task.last.state in ("done", "cancelled") or task.status is Status.DISMISSED:
        return False
    is_new = not task.last.attempts and task.last.task_id == landing_tasks.landing_id(task.task_ids[-1])
    was_sent_back = any(landing_tasks.original_id(task_id) != task_id for task_id in task.task_ids)
    return was_sent_back or (task.last.kind == landing_tasks.KIND and not is_new)
