"""Timestamps for remote stores, based on the database's clock so that all nodes agree."""

from __future__ import annotations

import threading
from typing import Final

from tessera.core.runtime import Runtime

CLOCK_STEP_US: Final = 500_000  # a database clock that is this far behind is assumed to have been set back


class Clock:
    """A thread-safe clock that follows the database's time but never goes backwards.

    A small backward jump in the database's time pauses this clock until the database catches up. After a
    large jump, as in a failover, it keeps ticking on its own.

    It never returns a time before the latest timestamp in the store.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._elapsed_us = runtime.elapsed_us
        self._lock = threading.Lock()
        self.last = 0  # the latest timestamp returned
        self._last_elapsed = runtime.elapsed_us()
        self.scripted = runtime.now_us if runtime.scripted else _never

    def instant(self, reading: int, seen: int) -> int:
        """Advance the clock and return the timestamp for a new transaction.

        The result is never earlier than `reading` (the database's clock), `seen` (the latest timestamp in the
        store) or the previous result.
        """
        with self._lock:
            elapsed = self._elapsed_us()
            advanced = self.last + elapsed - self._last_elapsed
            stepped_back = advanced - reading >= CLOCK_STEP_US
            self.last = max(reading, seen, advanced if stepped_back else self.last)
            self._last_elapsed = elapsed
            return self.last


def _never() -> None:
    """Return None, meaning that the database's real clock is used instead of a simulated test time."""
