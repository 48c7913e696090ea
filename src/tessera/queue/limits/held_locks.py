"""Keep a cancelled task's locks until its worker has stopped, or its lease would have expired.

A worker learns of a cancellation from its next heartbeat, and may write to the locked resource until then. So
a cancellation calls `plan` and `keep`, which store the task's resources (its `uses` column) in a row of their
own. `free` releases them when the worker tries to end its lease (`note_stop`), or when the row expires.

Why: docs/decisions/limits.md#a-lock-outlasts-a-cancellation
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.runtime import Runtime
from tessera.core.states import CANCELLED, LEASED
from tessera.queue.limits import reservations, task_groups
from tessera.queue.limits.rows import HeldLocks
from tessera.queue.rows import Descendant, TaskRow
from tessera.storage.port import Overdue, Transaction


def plan(tx: Transaction, cancelled: Iterable[TaskRow | Descendant]) -> dict[int, HeldLocks]:
    """Return the resources that the running tasks among `cancelled` keep, by task serial (row number).

    Only tasks in a queue that has exclusive locks keep any. They also keep the resources that they merely
    share, because another task may be waiting to lock those.
    """
    running = [task for task in cancelled if task.state == LEASED and task.uses]
    keeping_locks = [
        task for task in running if tx.one("queue_numbered", queue=task.queue).limited == reservations.LOCKING
    ]
    rows = (
        tx.all("locks_of_leases", serials=json_text([task.serial for task in keeping_locks]))
        if keeping_locks
        else []
    )
    return {row.serial: row for row in rows}


def keep(tx: Transaction, held: Iterable[HeldLocks]) -> None:
    """Store the locks that are not freed with their leases."""
    for row in held:
        tx.save("insert_held_locks", row)
        tx.alarm(row.queue, row.expires_at)  # `lifecycle/overdue.py` frees them at that time


def note_stop(tx: Transaction, caller: Caller, task: TaskRow | None, fencing_token: int) -> None:
    """Free a cancelled task's locks when its worker tries to end the lease, which shows that it has stopped.

    The worker's request will be rejected, so it cannot write. This function therefore raises `Overdue`, which
    makes the storage engine run the given callback in its own transaction, and then rerun the request.
    """
    if task is None or task.state == LEASED or not task.uses:
        return
    was_cancelled = task.state == CANCELLED and task.fencing_token == fencing_token
    was_handed_on = task.fencing_token == fencing_token + 1  # see `transitions.handed_on`
    if not (was_cancelled or was_handed_on):
        return
    row: HeldLocks | None = tx.one("held_locks_of", task_id=task.task_id)
    if row is not None and caller.key_id in (None, row.key_id):
        raise Overdue(partial(_free_task, task.task_id))


def _free_task(task_id: str, tx: Transaction, runtime: Runtime) -> int:
    return free(tx, runtime, tx.all("held_locks_of", task_id=task_id))


def free(tx: Transaction, runtime: Runtime, held: Sequence[HeldLocks]) -> int:
    """Free the locks of cancelled tasks, and return the number of those tasks."""
    runtime.crash_point("settle.read")
    for row in held:
        tx.save("delete_held_locks", row)
        tx.ready(row.queue)  # wakes the workers that wait for a task
    task_groups.freed(tx, held)
    runtime.crash_point("settle.written")
    return len(held)
