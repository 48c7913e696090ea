"""Start and stop the service under any HTTP server: open the store, run the background timers, and close it.

The timers enqueue scheduled tasks, process expired leases and due retries (the `reap` operation), finish
interrupted claims, update the statistics and the search index, and send alerts.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any, Final

from tessera.access.grants import OWNER
from tessera.api.operations import OPERATIONS
from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.locations.store_urls import is_d1
from tessera.core.loggers import get_logger
from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.core.system.asyncio_waits import cancel_all, wait_until_set
from tessera.maintenance import old_changes
from tessera.queue.schedules import slot_clock
from tessera.queue.schedules.rows import SlotClock
from tessera.queue.state.lineages import has_old_chains
from tessera.search import indexing
from tessera.server.service import Service, ServiceParts
from tessera.server.telemetry.request_log import RequestLog
from tessera.storage.operations_async import run_steps_async
from tessera.storage.port import AsyncEngine, StoreStarting

START_SECONDS_MAX: Final = 60  # how long a starting service waits for its database to come up
START_RETRY_SECONDS: Final = 1  # the interval between those connection attempts
INDEX_CHECK_SECONDS: Final = 10
INDEX_PAUSE_SECONDS: Final = 0.25  # between pages, so that indexing takes a few percent of the writer's time
SAMPLE_SECONDS: Final = 10  # the dashboard's sampling interval
SCHEDULE_POLL_SECONDS: Final = 1.0  # between reads of the schedules
CLOCK_SECONDS: Final = 0.5  # between checks of the wall clock, which may jump
ROLLUP_SECONDS: Final = 2  # between updates of the statistics

# D1 bills every request and written row, so the timers run less often there.
BILLED_SCHEDULE_POLL_SECONDS: Final = 30.0  # new events shorten the wait
BILLED_ROLLUP_SECONDS: Final = 60  # reports include what is not counted yet, so they stay current
BILLED_IDLE_SECONDS: Final = 300  # after an update that found nothing to count

log = get_logger("tessera.service")
schedule_log = get_logger("tessera.schedules")
Timer = Coroutine[Any, Any, None]


async def open_store(parts: ServiceParts, stop: asyncio.Event) -> AsyncEngine | None:
    """Open the store, waiting if the database is still starting. Return None if `stop` is set meanwhile."""
    until_us = parts.runtime.elapsed_us() + START_SECONDS_MAX * SECOND_US
    has_logged = False
    while not stop.is_set():
        try:
            engine = parts.open_engine(asyncio.get_running_loop())
            if await engine.read(has_old_chains):
                await old_changes.convert_on_loop(engine)
            return engine
        except StoreStarting as error:
            if parts.runtime.elapsed_us() >= until_us:
                raise
            if not has_logged:
                has_logged = True
                log.warning("waiting up to %d s for the store: %s", START_SECONDS_MAX, error)
        await wait_until_set(stop, START_RETRY_SECONDS)
    return None


@asynccontextmanager
async def running_service(parts: ServiceParts, engine: AsyncEngine, spans: Any) -> AsyncIterator[Service]:
    """Yield a service whose timers and alerts are running. Afterwards, close the store and the tracer."""
    settings = parts.settings
    loop = asyncio.get_running_loop()
    only_errors = settings.log_requests == "errors"
    requests = RequestLog(sys.stderr, parts.runtime, settings.log == "json", loop, only_errors=only_errors)
    async with AsyncExitStack() as cleanup:
        cleanup.callback(requests.flush)
        cleanup.push_async_callback(asyncio.sleep, 0)  # lets the store's last results be delivered
        cleanup.callback(parts.ordered_log.close)
        cleanup.callback(engine.close)
        if spans is not None:
            cleanup.push_async_callback(asyncio.to_thread, spans.close)
        service = Service(parts, engine, requests, spans)
        async with in_background(*_timers(parts, engine, service)):
            yield service


def _timers(parts: ServiceParts, engine: AsyncEngine, service: Service) -> Iterator[Timer]:
    is_billed = is_d1(parts.settings.store)
    poll_seconds = BILLED_SCHEDULE_POLL_SECONDS if is_billed else SCHEDULE_POLL_SECONDS
    reap = OPERATIONS["reap"].run()

    def finish_interrupted_lite_claims() -> Awaitable[Any]:
        return run_steps_async(
            OPERATIONS["recover_claims"].function(Nothing(), parts.ordered_log), engine, OWNER
        )

    def index_for_search() -> Awaitable[None]:
        return run_steps_async(indexing.catch_up_if_due(INDEX_PAUSE_SECONDS), engine, OWNER)

    yield _run_schedule_timer(engine, parts.runtime, service, poll_seconds)
    yield every(parts.settings.reap_seconds, lambda: engine.submit(reap, OWNER, Nothing()))
    yield every(parts.settings.reap_seconds, finish_interrupted_lite_claims)
    yield run_rollup_timer(engine, is_billed=is_billed)
    if not is_billed:  # on D1, only searches update the index
        yield every(INDEX_CHECK_SECONDS, index_for_search)
    yield every(SAMPLE_SECONDS, service.sample, immediately=True)
    if parts.alerts is not None:
        yield parts.alerts.run(engine, service.listening)


@asynccontextmanager
async def in_background(*timers: Timer) -> AsyncIterator[None]:
    """Run the coroutines during the `with` block, and then cancel them."""
    tasks = [asyncio.create_task(timer) for timer in timers]
    try:
        yield
    finally:
        await cancel_all(tasks)


async def every(seconds: float, action: Callable[[], Awaitable[Any]], *, immediately: bool = False) -> None:
    """Run an action periodically until cancelled, logging its errors."""
    await asyncio.sleep(0 if immediately else seconds)
    while True:
        try:
            await action()
        except TesseraError as error:
            log.warning("background task failed and will be retried: %s: %s", error.code, error)
        except Exception:
            log.exception("background task failed and will be retried")
        await asyncio.sleep(seconds)


async def _run_schedule_timer(
    engine: AsyncEngine, runtime: Runtime, service: Service, poll_seconds: float
) -> None:
    """Enqueue each schedule's task whenever the schedule is due, until this coroutine is cancelled.

    The timer rereads the schedules whenever the event log grows, in case they were changed.

    Without this timer, the periodic `reap` operation would still enqueue them, but seconds late.
    """
    reap = OPERATIONS["reap"].run()
    with service.listening() as changed:
        while True:
            changed.clear()
            clock = SlotClock(None, None)  # if the read fails, no schedule counts as due
            try:
                clock = await engine.read(slot_clock.next_of_all)
                if slot_clock.is_due(clock, runtime.now_us()):
                    await engine.submit(reap, OWNER, Nothing())
                    clock = SlotClock(runtime.now_us(), None)  # read again right away, for the next due time
            except TesseraError as error:
                schedule_log.warning(
                    "processing schedules failed and will be retried: %s: %s", error.code, error
                )
            except Exception:
                schedule_log.exception("processing schedules failed and will be retried")
            await _sleep_until_due(clock, runtime, changed, poll_seconds)


async def _sleep_until_due(
    clock: SlotClock, runtime: Runtime, changed: asyncio.Event, poll_seconds: float
) -> None:
    """Sleep until the next schedule is due, or until the schedules may have changed."""
    since_us = runtime.elapsed_us()
    while True:
        pause = CLOCK_SECONDS
        if clock.next_at is not None:
            pause = min(pause, (clock.next_at - runtime.now_us()) / SECOND_US)
        await asyncio.sleep(max(pause, 0.01))
        slept = (runtime.elapsed_us() - since_us) / SECOND_US
        if slot_clock.is_due(clock, runtime.now_us()) or slept >= poll_seconds:
            return
        if changed.is_set() and slept >= SCHEDULE_POLL_SECONDS:
            return


async def run_rollup_timer(engine: AsyncEngine, *, is_billed: bool) -> None:
    """Periodically add new events and LLM calls to the statistics tables, until cancelled.

    With `is_billed`, updates are less frequent, because the database charges for each request.
    """
    update = OPERATIONS["update_statistics"].run()
    clock = asyncio.get_running_loop().time
    usual_pause, idle_pause = (
        (BILLED_ROLLUP_SECONDS, BILLED_IDLE_SECONDS) if is_billed else (ROLLUP_SECONDS, ROLLUP_SECONDS)
    )
    pause: float = usual_pause
    while True:
        await asyncio.sleep(pause)
        pause = usual_pause
        started = clock()
        try:
            updated = await engine.submit(update, OWNER, Nothing())
        except TesseraError as error:
            log.warning("could not update the statistics, and will retry: %s: %s", error.code, error)
        except Exception:
            log.exception("could not update the statistics, and will retry")
        else:
            if updated.more:  # catching up takes at most half of the writer's time
                pause = min(usual_pause, clock() - started)
            elif not updated.counted:
                pause = idle_pause
