"""Exponential backoff with jitter for failed tasks."""

from __future__ import annotations

import math

from tessera.core.limits import SECOND_US
from tessera.queue.rows import QueueRow


def backoff_seconds(base: float, cap: float, failures: int, u: float) -> float:
    """Return the backoff in seconds: `min(cap, base * 2 ** (failures - 1)) * u`, with `u` in [0.5, 1.0].

    The calculation does not overflow for any input.
    """
    try:
        ceiling = math.ldexp(base, failures - 1)
    except OverflowError:
        ceiling = cap
    return min(cap, ceiling) * u


def backoff_us(queue: QueueRow, failures: int, u: float) -> int:
    """Return the backoff in microseconds for a queue's settings."""
    seconds = backoff_seconds(queue.backoff_base_seconds, queue.backoff_cap_seconds, failures, u)
    return int(seconds * SECOND_US)
