"""Measure time limits without the time for which this process was paused.

The monotonic clock stops during system sleep, but advances while a process is stopped (SIGSTOP, Ctrl-Z, a
frozen container). A limit on that clock could expire although the work had no chance to run.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Final, TypeVar

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime

TICK_SECONDS: Final = 1.0
GAP_US_MAX: Final = 2 * SECOND_US  # between two ticks; the rest of a longer gap is a pause
T = TypeVar("T")


class _Clock:
    """A monotonic clock that stops soon after its last tick. It has no lock, as signal handlers read it."""

    def __init__(self, elapsed_us: Callable[[], int]) -> None:
        self._elapsed_us = elapsed_us
        self._state = (elapsed_us(), 0)  # the time of the last tick, and the length of all pauses before it
        self.closed = threading.Event()

    def read(self) -> int:
        ticked_us, paused_us = self._state
        now_us = self._elapsed_us()
        if not self.closed.is_set():
            now_us = min(now_us, ticked_us + GAP_US_MAX)
        return now_us - paused_us

    def keep_ticking(self) -> None:
        while not self.closed.wait(TICK_SECONDS):
            ticked_us, paused_us = self._state
            now_us = self._elapsed_us()
            self._state = (now_us, paused_us + max(0, now_us - ticked_us - GAP_US_MAX))


@contextmanager
def without_pauses(runtime: Runtime) -> Iterator[Runtime]:
    """Context manager that yields `runtime` with an `elapsed_us` that omits this process's pauses."""
    clock = _Clock(runtime.elapsed_us)
    threading.Thread(target=clock.keep_ticking, name="tessera-awake-time", daemon=True).start()
    try:
        yield replace(runtime, elapsed_us=clock.read)
    finally:
        clock.closed.set()


async def wait_first(futures: Collection[asyncio.Future[Any]], seconds: float) -> None:
    """Wait until one of `futures` is done, for at most `seconds`. A pause uses up only one second."""
    while seconds > 0 and not any(future.done() for future in futures):
        await asyncio.wait(futures, timeout=min(seconds, TICK_SECONDS), return_when=asyncio.FIRST_COMPLETED)
        seconds -= TICK_SECONDS


async def wait_for(work: Awaitable[T], seconds: float) -> T:
    """Return the result of `work`. After `seconds`, pauses excluded, cancel it and raise `TimeoutError`."""
    future = asyncio.ensure_future(work)
    try:
        await wait_first([future], seconds)
        return await asyncio.wait_for(future, 0)
    finally:
        future.cancel()
