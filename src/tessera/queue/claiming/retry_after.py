"""Compute how long a worker should wait before it polls an empty queue again."""

from __future__ import annotations

from tessera.core.limits import RETRY_AFTER_SECONDS_MAX, SECOND_US
from tessera.queue.rows import QueueRow
from tessera.storage.port import Transaction


def retry_after_in_queue(tx: Transaction, queue: QueueRow) -> int:
    """Return the number of seconds until the queue's next timed event, such as a retry or a lease expiry.

    The result is rounded up, and clamped to between 1 and 30.
    """
    return retry_after(tx.one("earliest_due", queue=queue.queue).value, tx.now)


def retry_after(instant: int | None, now: int) -> int:
    """Return the number of seconds until `instant`, rounded up and clamped to the range 1 to 30.

    Return 30 if `instant` is None.
    """
    if instant is None:
        return RETRY_AFTER_SECONDS_MAX
    return max(1, min(RETRY_AFTER_SECONDS_MAX, -((now - instant) // SECOND_US)))
