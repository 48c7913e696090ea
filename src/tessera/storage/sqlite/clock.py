"""The clock of a SQLite store: wall time that never goes backwards.

Why: docs/decisions/sqlite.md#the-clock-never-runs-backwards
"""

from __future__ import annotations

import threading

from tessera.core.runtime import Runtime


class Clock:
    """A thread-safe wall clock that never goes backwards.

    If the system time steps back, this clock keeps advancing from its last value. An expired lease therefore
    never becomes valid again.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._now_us = runtime.now_us
        self._elapsed_us = runtime.elapsed_us
        self._lock = threading.Lock()
        self._last = 0
        self._last_elapsed = runtime.elapsed_us()

    def instant(self) -> int:
        """Return the current time in microseconds since the Unix epoch."""
        with self._lock:
            elapsed = self._elapsed_us()
            now = self._now_us()
            least = self._last + elapsed - self._last_elapsed
            self._last = now = least if now < least else now
            self._last_elapsed = elapsed
            return now

    def outlive(self, instant: int) -> None:
        """Advance the clock to at least `instant`, a time stored by an earlier run or another process."""
        with self._lock:
            elapsed = self._elapsed_us()
            self._last = max(instant, self._last + elapsed - self._last_elapsed)
            self._last_elapsed = elapsed
