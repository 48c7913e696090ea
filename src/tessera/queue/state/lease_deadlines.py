"""Compute lease deadlines from a queue's settings."""

from __future__ import annotations

from tessera.core.limits import SECOND_US
from tessera.queue.rows import QueueRow


def lease_deadlines(queue: QueueRow, now: int, cancel_at: int | None = None) -> tuple[int, int]:
    """Return `(expires_at, hard_expires_at)` for a new lease.

    Heartbeats can extend `expires_at`, but never past `hard_expires_at`. Neither is later than `cancel_at`.
    """
    hard = now + queue.lease_seconds * SECOND_US
    if cancel_at is not None:
        hard = min(hard, cancel_at)
    return expiry_after_heartbeat(queue, now, hard), hard


def expiry_after_heartbeat(queue: QueueRow, now: int, hard_expires_at: int) -> int:
    """Return a lease's expiry time after a heartbeat, capped at its hard deadline."""
    return min(now + queue.heartbeat_seconds * queue.miss_limit * SECOND_US, hard_expires_at)
