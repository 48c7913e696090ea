"""Report what tasks wait for."""

from __future__ import annotations

from collections.abc import Sequence

from tessera.core.states import READY, WAIT_REASONS
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction
from tessera.waits.suspensions import FOR_BUDGET, limit_of, mailboxes_of, of_tasks


def wait_reasons(tx: Transaction, tasks: Sequence[TaskRow]) -> dict[int, str]:
    """Return what each of the given tasks waits for, if anything, keyed by serial.

    A task that waits only for messages, a limit or its budget is stored as a ready task with a delay.
    """
    reasons = {task.serial: WAIT_REASONS[task.wait_reason] for task in tasks if task.wait_reason is not None}
    delayed = (task.serial for task in tasks if task.state == READY and (task.not_before or 0) > tx.now)
    for serial, row in of_tasks(tx, delayed).items():
        if limit := limit_of(row):
            reasons[serial] = f"limit:{limit}"
        elif mailboxes_of(row):
            reasons[serial] = "budget" if row.awaited == FOR_BUDGET else "messages"
    return reasons
