"""One timer for the heartbeats and timeouts of all of a worker's leases.

Most tasks finish before their first heartbeat, so an event loop timer for each would be wasted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import cached_property
from math import inf
from typing import Final

EARLY_PART: Final = 0.25  # of its delay, by which a call may be early in order to happen with others
TICK_SECONDS_MIN: Final = 0.02  # between two searches for due calls
Callback = Callable[[], None]


class SharedTimer:
    """A timer that runs each callback when it is due, together with any that are nearly due.

    The worker uses this so that the heartbeats of different leases coincide and can be sent in one request.
    """

    def __init__(self) -> None:
        self._times: dict[Callback, tuple[float, float]] = {}  # the earliest and the latest
        self._timer: asyncio.TimerHandle | None = None
        self._next_tick = inf
        self._last_tick = -inf

    @cached_property
    def _loop(self) -> asyncio.AbstractEventLoop:
        return asyncio.get_running_loop()

    def schedule(self, callback: Callback, seconds: float) -> None:
        """Call `callback` once, after `seconds` or a little earlier."""
        due = self._loop.time() + seconds
        self._times[callback] = due - seconds * EARLY_PART, due
        if due < self._next_tick:
            self._tick_at(due)

    def hasten(self, callback: Callback, seconds: float) -> None:
        """Make an already scheduled `callback` run earlier, within `seconds` from now.

        Does nothing if `callback` is not scheduled or is due sooner.
        """
        if callback in self._times:
            earliest, latest = self._times[callback]
            due = self._loop.time() + seconds
            self._times[callback] = min(earliest, due), min(latest, due)
            if due < self._next_tick:
                self._tick_at(due)

    def cancel(self, callback: Callback) -> None:
        """Cancel the scheduled call of `callback`, if there is one."""
        self._times.pop(callback, None)

    def close(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()

    def _tick_at(self, due: float) -> None:
        self.close()
        self._next_tick = due
        delay = max(due, self._last_tick + TICK_SECONDS_MIN) - self._loop.time()
        self._timer = self._loop.call_later(delay, self._tick)

    def _tick(self) -> None:
        self._last_tick = now = max(self._loop.time(), self._next_tick)
        self._next_tick = inf
        for callback in [callback for callback, (earliest, _) in self._times.items() if earliest <= now]:
            del self._times[callback]
            callback()
        if self._times:
            self._tick_at(min(latest for _, latest in self._times.values()))
