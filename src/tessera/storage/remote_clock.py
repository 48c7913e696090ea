"""Timestamps for remote stores, based on the database's clock so that all nodes agree."""

from __future__ import annotations

import threading

from tessera.core.limits import CLOCK_STEP_US
from tessera.core.runtime import Runtime


class Clock:
    """A thread-safe, monotonic clock that follows the database's clock.

    It never falls behind a time that this process or the store has seen. If the database's clock jumps back,
    for example after a failover, time keeps advancing from the last value. Smaller differences are treated as
    skew and do not accumulate.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._elapsed_us = runtime.elapsed_us
        self._lock = threading.Lock()
        self.last = 0  # the latest timestamp returned
        self._last_elapsed = runtime.elapsed_us()
        self.scripted = runtime.now_us if runtime.scripted else _never

    def instant(self, reading: int, seen: int) -> int:
        """Return a transaction's timestamp, given the database's clock and the latest stored time."""
        with self._lock:
            elapsed = self._elapsed_us()
            advanced = self.last + elapsed - self._last_elapsed
            stepped_back = advanced - reading >= CLOCK_STEP_US
            self.last = max(reading, seen, advanced if stepped_back else self.last)
            self._last_elapsed = elapsed
            return self.last


def _never() -> None:
    """Return no scripted time, so that the database's clock is used."""
