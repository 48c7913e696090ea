"""Exponential backoff with jitter and a deadline, for retrying requests to D1."""

from __future__ import annotations

import threading
from typing import Final

from tessera.core.limits import DATABASE_WAIT_SECONDS_MAX, SECOND_US
from tessera.core.runtime import Runtime

CONFLICT_PAUSE_SECONDS_MAX: Final = 0.5
OUTAGE_PAUSE_SECONDS_MAX: Final = 2.0
_FIRST_PAUSE_SECONDS: Final = 0.02


class Backoff:
    """The retry state of one database call.

    Retries end `DATABASE_WAIT_SECONDS_MAX` after this object is created.
    """

    def __init__(self, runtime: Runtime, closing: threading.Event) -> None:
        self._runtime = runtime
        self._closing = closing
        self._until_us = runtime.elapsed_us() + DATABASE_WAIT_SECONDS_MAX * SECOND_US
        self._retries = 0
        self._pause_seconds = _FIRST_PAUSE_SECONDS

    def wait(self, seconds_max: float = OUTAGE_PAUSE_SECONDS_MAX, *, retries_min: int = 0) -> bool:
        """Pause before a retry. Return False if the deadline has passed or the store is closing.

        The first `retries_min` retries ignore the deadline, because a single attempt at a large operation can
        take longer than the deadline allows.
        """
        if self._retries >= retries_min and self._runtime.elapsed_us() >= self._until_us:
            return False
        longest = min(self._pause_seconds, seconds_max)
        self._retries = self._retries + 1
        self._pause_seconds = 2 * longest
        return not self._closing.wait(self._runtime.uniform(0, longest))
