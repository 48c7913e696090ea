"""Append task events to the event log, and find events by sequence number or time.

An event's `data` holds identifiers only, never a task's input, output, error or reason.
"""

from __future__ import annotations

from tessera.queue.rows import EventMark, TaskRow
from tessera.storage.port import Transaction


def note(tx: Transaction, event: str, task: TaskRow, key_id: str | None, data: str | None = None) -> None:
    """Record an event for a task, including the task's worker and fencing token.

    `key_id` is the API key that caused the event. `data` is JSON text.
    """
    tx.event(event, task.queue, task.task_id, task.worker, task.fencing_token or None, key_id, data)


def next_event_seq(tx: Transaction, seq: int) -> int | None:
    """Return the first existing event sequence number at or after `seq`, or None if there is none."""
    mark: EventMark | None = tx.one("event_from", seq=seq)
    return None if mark is None else mark.seq


def first_event_at(tx: Transaction, instant: int, last: int) -> int:
    """Return the sequence number of the first event at or after a time.

    Event times never decrease, so a binary search works.
    """
    low = 0
    high = last + 1
    while low < high:
        middle = (low + high) // 2
        mark: EventMark | None = tx.one("event_from", seq=middle)
        if mark is None or mark.at >= instant:
            high = middle
        else:
            low = mark.seq + 1
    return low
