"""Find the open pull requests for the dashboard."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Final

from tessera.swarm.lifecycle import pull_request_state as state
from tessera.swarm.lifecycle import tasks as landings
from tessera.user_tasks.stored import BRANCH_PREFIX

if TYPE_CHECKING:
    from tessera import models
    from tessera.library import Tessera

_UNFINISHED: Final = ("leased", "ready", "waiting")
_BUSY_MAX: Final = 50  # per queue and state; each needs its own requests


def open_pull_requests(
    store: Tessera, totals: Mapping[str, models.QueueCounts]
) -> Iterator[tuple[models.TaskView, state.Link]]:
    """Yield each open pull request once, as `(task, link)`.

    `task` is the task that currently handles the pull request: a merge task, or a task in which the agent
    makes requested changes.
    """
    seen = set()
    for name in totals:
        if name.endswith(landings.QUEUE_SUFFIX):
            for task, link in _links(store, name, totals):
                if link and link.url not in seen:
                    seen.add(link.url)
                    yield task, link


def user_task_id(task: models.TaskView) -> str:
    """Return the id of the task that the user originally enqueued.

    `task` is a later task that Tessera created for the same work: a merge task, a retry, or a task to make
    requested changes.
    """
    if task.kind == landings.KIND:
        return landings.original_id(task.brief["task"])
    return landings.attempts_of(task)[0]


def _links(
    store: Tessera, landing_queue: str, totals: Mapping[str, models.QueueCounts]
) -> Iterator[tuple[models.TaskView, state.Link | None]]:
    if totals[landing_queue].ready:
        yield from ((task, saved.link) for task, saved in state.waiting(store, landing_queue))
    queue = landing_queue.removesuffix(landings.QUEUE_SUFFIX)
    for stage in _UNFINISHED:
        if queue in totals and getattr(totals[queue], stage):
            for found in store.find_tasks(
                queue=queue, state=stage, text=BRANCH_PREFIX, limit=_BUSY_MAX
            ).tasks:
                rework = store.task(found.task_id)
                yield rework, state.link_of(store, rework)
    for stage in _UNFINISHED:
        if getattr(totals[landing_queue], stage):
            for task in store.tasks(landing_queue, stage, limit=_BUSY_MAX).tasks:
                if task.kind == landings.KIND and not task.not_before and _may_have_one(task):
                    yield task, state.link_of(store, task)


def _may_have_one(landing: models.TaskView) -> bool:
    """Return True if a pull request may already exist for the branch that `landing` will merge.

    `landing` is a task in the merge queue. The worker that claims such a task opens the pull request, so none
    exists before the first attempt to merge the branch.
    """
    return bool(landing.attempts or landing.requeued_from or user_task_id(landing) != landing.brief["task"])
