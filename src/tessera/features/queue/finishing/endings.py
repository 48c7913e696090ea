"""Apply the consequences of tasks becoming done or dead to their relatives.

Parents and dependents stop waiting for them, and their unfinished descendants are cancelled. Call `plan` in
the read phase, and `write` after the tasks themselves have been saved.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.core.states import ENDED
from tessera.features.queue.finishing import dependencies
from tessera.features.queue.finishing.cancel import cancel_under
from tessera.features.queue.finishing.dependencies import Waiter
from tessera.features.queue.jobs import cancelled_jobs
from tessera.features.queue.limits import budget_questions
from tessera.features.queue.rows import Descendant, TaskRow
from tessera.features.queue.waits import cleanup
from tessera.storage.port import Transaction

PARENT_ENDED: Final = "the parent task ended before this task"


class Endings(Struct, frozen=True):
    """The planned changes to the relatives of finishing tasks."""

    waiters: list[Waiter] = []
    orphans: dict[int, Descendant] = {}  # the descendants to cancel, by serial
    under: dict[str, list[Descendant]] = {}  # the same tasks, by the id of their finishing ancestor
    running: dict[int, int] = {}  # their numbers of running model jobs, by serial
    cleanups: list[cleanup.Cleanup] = []


NONE: Final = Endings()


def plan(tx: Transaction, changed: Sequence[TaskRow], *, stops_jobs: bool = False) -> Endings:
    """Plan the changes to the relatives of the finished tasks in `changed`.

    `changed` must have the new row of every task that the caller saves, because these tasks may be related to
    each other. `stops_jobs` is true if the caller itself asks their model jobs to stop.
    """
    ended = [
        row
        for row in changed
        if (row.parent or row.dependents or row.pending_children) and row.state in ENDED
    ]
    if not ended:
        return NONE
    rows = {row.serial: row for row in changed}
    orphans: dict[int, Descendant] = {}
    under: dict[str, list[Descendant]] = {}
    for parent in ended:
        for task in tx.all("unfinished_under", serial=parent.serial) if parent.pending_children else ():
            state = rows.get(task.serial, task).state
            if state not in ENDED and task.serial not in orphans:
                orphans[task.serial] = replace(task, state=state)
                under.setdefault(parent.task_id, []).append(orphans[task.serial])
    awaited = [row.serial for row in ended] + [task.serial for task in orphans.values() if task.dependents]
    waiters = []
    for waiter in dependencies.awaiting(tx, awaited):
        task = rows.get(waiter.task.serial, waiter.task)
        if task.state not in ENDED and task.serial not in orphans:
            waiters.append(replace(waiter, task=task))
    if not orphans:
        return Endings(waiters)
    running = cancelled_jobs.running(
        tx, [serial for serial in orphans if not (stops_jobs and serial in rows)]
    )
    return Endings(waiters, orphans, under, running, list(cleanup.plan(tx, orphans).values()))


def write(tx: Transaction, planned: Endings) -> None:
    """Cancel the unfinished descendants, and unblock the waiting tasks."""
    if planned.orphans:
        for task_id, descendants in planned.under.items():
            cancel_under(tx, None, descendants, PARENT_ENDED, root=task_id)
        cleanup.write(tx, planned.cleanups, PARENT_ENDED, None)
        cancelled_jobs.request_stop(tx, planned.running, planned.orphans, None)
        budget_questions.pass_on(tx, planned.orphans.values())
    if planned.waiters:
        dependencies.release(tx, planned.waiters)
