"""Append task events to the event log.

An event's `data` holds identifiers only, never a task's input, output, error or reason.
"""

from __future__ import annotations

from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction


def note(tx: Transaction, event: str, task: TaskRow, key_id: str | None, data: str | None = None) -> None:
    """Record an event for a task, including the task's worker and fencing token.

    `key_id` is the API key that caused the event. `data` is JSON text.
    """
    tx.event(event, task.queue, task.task_id, task.worker, task.fencing_token or None, key_id, data)
