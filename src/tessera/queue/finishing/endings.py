"""Apply the consequences of tasks becoming done or dead to their relatives.

Parents and dependents stop waiting for them, and their unfinished descendants are cancelled. Call `plan` in
the read phase, and `write` after the tasks themselves have been saved.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from tessera.core.states import CANCELLED, ENDED, FAILED
from tessera.queue.finishing import dependencies
from tessera.queue.finishing.cancel import Cancellation, _add_branches, write_cancellation
from tessera.queue.limits import held_locks
from tessera.queue.rows import Descendant, TaskRow
from tessera.queue.state import stored_jobs
from tessera.queue.waits import cleanup
from tessera.storage.port import Transaction

PARENT_ENDED: Final = "the parent task ended before this task"
NONE: Final = Cancellation()


def plan(tx: Transaction, changed: Sequence[TaskRow], *, stops_jobs: bool = False) -> Cancellation:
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
    descendants = [
        ((parent.task_id, PARENT_ENDED), task)
        for parent in ended
        if parent.pending_children
        for task in tx.all("unfinished_under", serial=parent.serial)
    ]
    orphans: dict[int, TaskRow | Descendant] = {}
    branches = _add_branches(tx, orphans, descendants, rows)
    awaited = [row.serial for row in ended] + [task.serial for task in orphans.values() if task.dependents]
    waiters = []
    for waiter in dependencies._waiters_of(tx, awaited):
        task = rows.get(waiter.task.serial, waiter.task)
        if task.state not in ENDED and task.serial not in orphans:
            waiters.append(replace(waiter, task=task))
    if waiters:
        failed = {row.serial: row.state for row in ended if row.state in FAILED}
        waiters = dependencies._with_blockers(tx, waiters, failed | dict.fromkeys(orphans, CANCELLED))
    if not orphans:
        return Cancellation(waiters)
    running = stored_jobs.running(tx, [serial for serial in orphans if not (stops_jobs and serial in rows)])
    return Cancellation(
        waiters,
        branches=branches,
        family=orphans,
        running=running,
        cleanups=cleanup.plan(tx, orphans),
        locks=held_locks.plan(tx, orphans.values()),
    )


def write(tx: Transaction, planned: Cancellation) -> None:
    """Cancel the unfinished descendants and their parts, and unblock the waiting tasks."""
    if planned.family:
        write_cancellation(tx, planned, PARENT_ENDED, None)
    elif planned.waiters:
        dependencies.release_waiters(tx, planned.waiters)
