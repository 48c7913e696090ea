"""What the leases of one worker share: the store, an estimate of its clock, a timer and background work.

`Link`, at the end, holds them together.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import cached_property
from math import inf
from typing import Any, Final

from msgspec import Struct, field

from tessera.client import AsyncTessera
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.timestamps import instant_us
from tessera.queue.models import Lease
from tessera.worker.batches import Batcher

# The safety margin on a deadline is `MARGIN_PART` of the heartbeat interval, up to this maximum.
MARGIN_SECONDS_MAX: Final = 1.0
MARGIN_PART: Final = 0.2
# For `SharedTimer`:
EARLY_PART: Final = 0.25  # of its delay, by which a call may be early in order to happen with others
TICK_SECONDS_MIN: Final = 0.02  # between two searches for due calls
Callback = Callable[[], None]
# For `Background`:
SETTLE_SECONDS: Final = 1.0  # how long an exiting worker waits for work that is not known to matter
REPORT_SECONDS: Final = 5.0  # for the last requests, once the work has been asked to end


class StoreClock:
    """The offset between the store's clock and the local clock, estimated from responses.

    With it, the worker estimates a lease's deadline while the store is unavailable. The two clocks need not
    agree; they only have to run at the same rate.

    A response's timestamp shows how much time the lease has left. That time is counted from when the request
    was sent, not from when the response arrived. So network delay can make the estimate early, but not late.
    """

    def __init__(self) -> None:
        self._offset_min_us: int | None = None  # best lower bound on local time minus store time
        self._offset_max_us: int | None = None  # best upper bound on local time minus store time

    @property
    def is_unknown(self) -> bool:
        """True if no response has provided the store's time yet."""
        return self._offset_min_us is None

    @property
    def uncertainty_seconds(self) -> float:
        """The maximum error, in seconds, when a store timestamp is converted to this process's clock."""
        if self._offset_max_us is None or self._offset_min_us is None:
            return 0.0
        return max(0, self._offset_max_us - self._offset_min_us) / SECOND_US

    def observe(self, sent_us: int, stamp: str, received_us: int | None = None) -> None:
        """Refine the estimated clock offset with a timestamp from one of the store's responses.

        `sent_us` is the local time at which the request was sent. `received_us` is the local time at which
        the response arrived.
        """
        lower_bound = sent_us - instant_us(stamp)
        self._offset_min_us = (
            lower_bound if self._offset_min_us is None else max(self._offset_min_us, lower_bound)
        )
        if received_us is not None:
            upper_bound = received_us - instant_us(stamp)
            if (
                upper_bound < self._offset_min_us
            ):  # the local clock has fallen behind, as when a laptop sleeps
                self._offset_min_us = max(
                    lower_bound, upper_bound - int(self.uncertainty_seconds * SECOND_US)
                )
            self._offset_max_us = (
                upper_bound if self._offset_max_us is None else min(self._offset_max_us, upper_bound)
            )

    def local_us(self, stamp: str) -> int:
        """Convert a timestamp from the store's clock to this process's monotonic clock.

        The result errs on the early side, so that a lease never seems to last longer than it does.
        """
        assert self._offset_min_us is not None, "no response has provided the store's time"
        return instant_us(stamp) + self._offset_min_us


def deadline_us(clock: StoreClock, lease: Lease) -> int:
    """Return the lease's deadline on the local clock: its earliest possible expiry, minus a safety margin."""
    return clock.local_us(lease.expires_at) - int(margin_seconds(lease) * SECOND_US)


def margin_seconds(lease: Lease) -> float:
    """Return the safety margin on a lease's deadline."""
    return min(MARGIN_SECONDS_MAX, lease.heartbeat_seconds * MARGIN_PART)


class SharedTimer:
    """A timer that runs each callback when it is due, together with any that are nearly due.

    The worker uses this so that the heartbeats of different leases coincide and can be sent in one request.
    Most tasks finish before their first heartbeat, so an event loop timer for each would be wasted.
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


class Background:
    """The coroutines that a worker waits for before it exits. They occupy none of its slots.

    Such work continues after its attempt has ended, for example to charge a call that a thread was making.

    Attributes:
        is_closed: True once nothing more can be started.
    """

    def __init__(self) -> None:
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._is_hurried = self.is_closed = False

    @cached_property
    def exiting(self) -> asyncio.Future[None]:
        """Resolves shortly after the last attempt of a stopping worker has ended."""
        return asyncio.Future()

    @cached_property
    def expired(self) -> asyncio.Future[None]:
        """Resolves when the worker cannot wait any longer."""
        return asyncio.Future()

    def start(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine. Call this on the worker's loop."""
        task = asyncio.Task(work)
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)

    def hurry(self) -> None:
        """End the grace period."""
        self._is_hurried = True

    async def finish(self, grace_seconds: float) -> None:
        """Wait for the coroutines, ask them to end, and cancel those that do not."""
        await self._wait(SETTLE_SECONDS)
        self.exiting.set_result(None)
        seconds_left = grace_seconds - SETTLE_SECONDS
        while self._tasks and not self._is_hurried and seconds_left > 0:
            await self._wait(SETTLE_SECONDS)
            seconds_left -= SETTLE_SECONDS
        self.expired.set_result(None)
        await self._wait(REPORT_SECONDS)
        self.is_closed = True
        for task in self._tasks:
            task.cancel()
        await self._wait(SETTLE_SECONDS)

    async def _wait(self, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while self._tasks:
                    await asyncio.wait(self._tasks)


class Link(Struct, frozen=True):
    """The store connection, batchers, clock and timer that a worker uses for all of its leases.

    `on_submit_delayed` is called if the store is slow to accept a result. It receives the lease, and the
    minimum number of seconds for which the worker will keep trying.

    `find_unreceived` asks a store for the leases that the worker has claimed, but not yet received.

    `upload_turn` is held while a slow request is repeated under a new fencing token. Side by side on a slow
    link, all such requests might outlast that token too.

    A *pause* is a time in which the machine slept or the process was stopped. `survives_pauses` is set for a
    team's workers, and `excuses_pauses` for those that run a command. Both reclaim their leases afterwards.
    """

    store: AsyncTessera
    results: Batcher
    heartbeats: Batcher
    runtime: Runtime
    clock: StoreClock
    timer: SharedTimer
    on_submit_delayed: Callable[[Lease, float], None] = lambda lease, seconds: None
    background: Background = field(default_factory=Background)
    upload_turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    find_unreceived: Callable[[AsyncTessera], Awaitable[list[Lease]]] | None = None
    survives_pauses: bool = False
    excuses_pauses: bool = False
