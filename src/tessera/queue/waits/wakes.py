"""End a task's suspension early, because a message has arrived or its budget was raised."""

from __future__ import annotations

from msgspec.structs import replace

from tessera.core.states import READY, WAITING
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks, transitions
from tessera.storage.port import Transaction


def wake(tx: Transaction, task: TaskRow, key_id: str | None) -> None:
    """Let a suspended task be claimed now. One that awaits neither children nor answers is only delayed."""
    if task.state == WAITING:
        tasks.move(tx, task, transitions.woken(task, tx.now), "dependencies_met", key_id)
    elif task.state == READY and task.due is not None:
        tasks.edit(tx, task, replace(transitions.revised(task), updated_at=tx.now, due=None, not_before=None))
