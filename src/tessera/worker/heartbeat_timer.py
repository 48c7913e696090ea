"""One timer for the heartbeats of all of a worker's leases. A short task never needs one of its own."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from math import inf
from typing import Final

EARLY_PART: Final = 0.25  # of its pause, by which a heartbeat may be early in order to travel with others
TICK_SECONDS_MIN: Final = 0.02  # between two searches for due heartbeats


class HeartbeatTimer:
    """Calls functions when they are due. Those that are nearly due are called too, and so stay aligned."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._times: dict[Callable[[], None], tuple[float, float]] = {}  # the earliest and the latest
        self._timer: asyncio.TimerHandle | None = None
        self._next_tick = inf
        self._last_tick = -inf

    def schedule(self, beat: Callable[[], None], seconds: float) -> None:
        """Call `beat` once, after `seconds` or a little earlier."""
        due = self._loop.time() + seconds
        self._times[beat] = due - seconds * EARLY_PART, due
        self._tick_by(due)

    def hasten(self, beat: Callable[[], None], seconds: float) -> None:
        """Call `beat` after `seconds`, if it is scheduled for a later time."""
        if beat in self._times:
            earliest, latest = self._times[beat]
            due = self._loop.time() + seconds
            self._times[beat] = min(earliest, due), min(latest, due)
            self._tick_by(due)

    def cancel(self, beat: Callable[[], None]) -> None:
        """Do not call `beat`."""
        self._times.pop(beat, None)

    def close(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()

    def _tick_by(self, due: float) -> None:
        if due < self._next_tick:
            self.close()
            self._next_tick = due
            self._timer = self._loop.call_at(max(due, self._last_tick + TICK_SECONDS_MIN), self._tick)

    def _tick(self) -> None:
        self._last_tick = now = max(self._loop.time(), self._next_tick)
        self._next_tick = inf
        for beat in [beat for beat, (earliest, _) in self._times.items() if earliest <= now]:
            del self._times[beat]
            beat()
        self._tick_by(min((latest for _, latest in self._times.values()), default=inf))
