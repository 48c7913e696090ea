"""Finish an import, after all entries have been loaded.

There are three steps:

1. Create the links, such as dependencies, that were postponed because the other task was not imported yet.
2. Make waiting tasks ready if they have nothing left to wait for.
3. Unpause the queues.

Each call finds the first step with work left and processes one page of that work.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial

from tessera.core.canonical_json import json_text
from tessera.core.limits import TASKS_PER_CHANGE_MAX
from tessera.core.states import CANCELLED, CHILDREN, DEAD, ENDED, WAITING
from tessera.maintenance.import_plan import HELD, Plan
from tessera.maintenance.rows import PendingLink
from tessera.queue.finishing import dependencies
from tessera.queue.finishing.dependencies import Waiter
from tessera.queue.rows import QueueRow, TaskRow
from tessera.queue.state import tasks
from tessera.queue.waits import suspensions


def _plan_finish(
    plan: Plan, names: list[str] | None, to_hold: Collection[QueueRow], *, is_busy: bool
) -> bool:
    """Add the next step of finishing an import to `plan`. Return True if another call is needed.

    The steps are to link the imported tasks to each other, make unblocked tasks ready, and unpause the queues
    that the import paused.

    Args:
        plan: The pending writes of the current batch.
        names: The queues to finish, or None for all.
        to_hold: Queues that this batch is about to pause.
        is_busy: True if this batch also imports entries. The first two steps then need a later call.
    """
    tx = plan.tx
    queues = plan.covered(names)
    page = dict(queues=json_text([queue.queue for queue in queues]), limit=TASKS_PER_CHANGE_MAX)
    links: list[PendingLink] = tx.all("deferred_links", **page)
    waiting: list[TaskRow] = [] if links else tx.all("waiting_for_nothing", **page)
    if plan.defers_links or (is_busy and (links or waiting)):
        return True
    if links:
        _create_postponed_links(plan, links)
        return True
    for task in waiting:
        if task.wait_reason == CHILDREN and not task.children:
            plan.passed_over[f"children of {task.task_id}"] = (
                "they were not imported, so it no longer waits for them: export their queues together"
            )
    plan.then(partial(dependencies.release, tx, [Waiter(task, 0, 0) for task in waiting]))
    if len(waiting) == TASKS_PER_CHANGE_MAX:
        return True
    plan.then(
        partial(_unpause, plan, [queue for queue in queues if queue.paused >= HELD or queue in to_hold])
    )
    return False


def _create_postponed_links(plan: Plan, links: Sequence[PendingLink]) -> None:
    rows = tasks.tasks_by_id(
        plan.tx, sorted({task_id for link in links for task_id in (link.task_id, link.other_id)})
    )
    with_waits = suspensions.of_tasks(plan.tx, {link.serial for link in links})
    for link in links:
        task = rows[link.task_id]
        other = rows.get(link.other_id)
        plan.add("drop_deferred_link", serial=link.serial, other_id=link.other_id)
        is_open = False
        if other is None or other.created_at != link.other_created_at:
            plan.lose_link(link.task_id, link.other_id, f"task {link.other_id} was not imported")
            if task.state in (DEAD, CANCELLED):
                plan.mark_incomplete(task.task_id, task.queue)
        elif (
            other.state not in ENDED
            and task.state not in (WAITING, *ENDED)
            and not (link.is_child and task.serial in with_waits)
        ):
            plan.lose_link(
                link.task_id, link.other_id, "the task is not waiting, although the other task is unfinished"
            )
        else:
            plan.link(link.task_id, link.other_id, link.is_child)
            is_open = other.state not in ENDED
        plan.wait(link.task_id, link.is_child, is_open - link.is_counted)


def _unpause(plan: Plan, queues: Sequence[QueueRow]) -> None:
    for queue in queues:
        plan.tx.write("open_held_queues", queue=queue.queue)
        if queue.paused in (0, HELD):  # it was not paused before the import
            plan.caller.record(plan.tx, "queue_resumed", queue.queue)
            plan.tx.ready(queue.queue)
