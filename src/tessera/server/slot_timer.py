"""A timer that enqueues scheduled tasks as soon as they are due.

Without the timer, the periodic `reap` operation would still enqueue them, but seconds late.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Final

from tessera.access.grants import OWNER
from tessera.api.operations import SURFACE
from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.queue.schedules import slot_clock
from tessera.queue.schedules.rows import SlotClock
from tessera.storage.port import AsyncEngine

schedule_log = get_logger("tessera.schedules")
Listening = Callable[[], AbstractContextManager[asyncio.Event]]
SCHEDULE_POLL_SECONDS: Final = 1.0  # interval between polls of the store
BILLED_SCHEDULE_POLL_SECONDS: Final = 30.0  # on D1, where reads are billed; new events shorten the wait
CLOCK_SECONDS: Final = 0.5  # interval between checks of the wall clock, which may jump


async def run_slot_timer(
    engine: AsyncEngine, runtime: Runtime, listening: Listening, rest_seconds: float = SCHEDULE_POLL_SECONDS
) -> None:
    """Enqueue each schedule's task whenever the schedule is due, until this coroutine is cancelled.

    `listening` provides an `asyncio.Event` that is set whenever the event log grows. The timer then rereads
    the schedules, in case they were changed.
    """
    reap = SURFACE["reap"].run()
    with listening() as changed:
        while True:
            changed.clear()
            clock = SlotClock(None, None)
            try:
                clock = await engine.read(slot_clock.next_of_all)
                if slot_clock.is_due(clock, runtime.now_us()):
                    await engine.submit(reap, OWNER, Nothing())
                    clock = SlotClock(runtime.now_us(), None)  # read again right away, to find the next slot
            except TesseraError as error:
                schedule_log.warning(
                    "processing schedules failed and will be retried: %s: %s", error.code, error
                )
            except Exception:
                schedule_log.exception("processing schedules failed and will be retried")
            await _sleep_until_due(clock, runtime, changed, rest_seconds)


async def _sleep_until_due(
    clock: SlotClock, runtime: Runtime, changed: asyncio.Event, rest_seconds: float
) -> None:
    """Sleep until the next schedule is due, or until the schedules may have changed."""
    since = runtime.elapsed_us()
    while True:
        left = CLOCK_SECONDS
        if clock.next_at is not None:
            left = min(left, (clock.next_at - runtime.now_us()) / SECOND_US)
        await asyncio.sleep(max(left, 0.01))
        slept = (runtime.elapsed_us() - since) / SECOND_US
        if slot_clock.is_due(clock, runtime.now_us()) or slept >= rest_seconds:
            return
        if changed.is_set() and slept >= SCHEDULE_POLL_SECONDS:
            return
