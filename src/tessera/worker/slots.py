"""The worker's main loop. It runs several slots: concurrent coroutines that each process one task at a time.

Why: docs/decisions/clients-and-workers.md#the-worker-is-an-event-loop
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from importlib import import_module
from typing import Any, Final, TypeVar

from msgspec import Struct

from tessera.client import AsyncTessera
from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.trace_context import carrying
from tessera.library import Tessera
from tessera.queue.models import Empty, Lease, QueueCounts
from tessera.worker.attempt import Attempt, Handler
from tessera.worker.context import Context
from tessera.worker.held_lease import TRANSIENT_ERRORS, HeldLease
from tessera.worker.lease_clock import StoreClock
from tessera.worker.reports import Listener, Log, Report

RETRY_SECONDS: Final = 1.0  # after a failed claim whose error has no `retry_after`
LAST_CLAIM_SECONDS: Final = 1.0  # time allowed for a non-waiting claim to finish during shutdown
ORPHAN_SECONDS: Final = 4.0  # time allowed for releasing a lease that a cancelled claim obtained
ANY: Final = "*"
T = TypeVar("T")
MayClaim = Callable[[], Awaitable[float | list[str]]]  # seconds to wait, or the queues to claim from


class Settings(Struct, frozen=True):
    """A worker's settings, including when it exits."""

    queues: list[str]
    name: str
    effect_classes: list[str] | None
    wait_seconds: float
    poll_seconds: float
    grace_seconds: float
    once: bool = False  # exit after one task
    drain: bool = False  # exit when the queues are empty
    claim_once: bool = False  # claim once without waiting, process the task if there is one, and exit


class WorkerRun:
    """One run of a worker on one event loop.

    The run consists of slots: concurrent coroutines that each process one task at a time. An error in any
    slot stops the run and is re-raised.
    """

    def __init__(
        self,
        settings: Settings,
        store: Tessera,
        async_store: AsyncTessera,
        waits: bool,
        handlers: Mapping[str, Handler],
        listener: Listener,
        runtime: Runtime,
        may_claim: MayClaim | None = None,
    ) -> None:
        self._settings = settings
        self._may_claim = may_claim
        self._store = store
        self._async_store = async_store
        self._waits = waits and settings.wait_seconds > 0 and not (settings.drain or settings.claim_once)
        self._handlers = handlers
        self._kinds = None if ANY in handlers else sorted(handlers)
        self._listener = listener
        self._runtime = runtime
        self._clock = StoreClock()
        self._stopping = asyncio.Event()  # set when no more tasks may be claimed
        self._attempts: set[Attempt] = set()
        self._last: Report | None = None

    async def work(self, slots: int) -> Report | None:
        """Run `slots` concurrent loops that claim and process tasks, until all have exited.

        Return the report of the last attempt.
        """
        single = self._settings.once or self._settings.claim_once
        running = [asyncio.ensure_future(self._slot()) for _ in range(1 if single else slots)]
        try:
            _, others = await asyncio.wait(running, return_when=asyncio.FIRST_EXCEPTION)
            if others:  # one slot raised an error, so stop the others
                self.stop()
                await asyncio.wait(others)
        except asyncio.CancelledError:
            self.stop(at_once=True)
            await asyncio.wait(running)
            raise
        for slot in running:
            slot.result()
        return self._last

    def finish(self) -> None:
        """Stop claiming and let running handlers finish."""
        self._stopping.set()

    def stop(self, at_once: bool = False) -> None:
        """Stop claiming tasks, and ask the running handlers to stop.

        Unfinished tasks are released after the grace period, or immediately if `at_once` is set.
        """
        self._stopping.set()
        for attempt in self._attempts:
            attempt.stop()
        if at_once:
            self._give_up(at_once)
        else:
            asyncio.get_running_loop().call_later(self._settings.grace_seconds, self._give_up, at_once)

    def _give_up(self, at_once: bool) -> None:
        for attempt in self._attempts:
            attempt.give_up(at_once)

    async def _slot(self) -> None:
        if self._clock.is_unknown:
            await self._sync_clock()
        key = self._runtime.new_id("work:")
        while not self._stopping.is_set():
            response = await self._next(key)
            if isinstance(response, Lease):
                key = self._runtime.new_id("work:")
                await self._process(response)
                if self._settings.once:
                    return
            elif response is None:
                return
            else:
                await self._sleep(response)
            if self._settings.claim_once:
                return

    async def _sync_clock(self) -> None:
        """Estimate the offset of the store's clock from a health check.

        A health check returns quickly, so its timestamp gives a more precise estimate than the timestamp of a
        long-polling claim.
        """
        sent_us = self._runtime.elapsed_us()
        with suppress(*TRANSIENT_ERRORS):
            health = await self._unless_stopped(self._async_store.health())
            if health is not None:
                self._clock.observe(sent_us, health.time, self._runtime.elapsed_us())

    async def _next(self, key: str) -> Lease | float | None:
        """Try to claim a task.

        Return the lease, or the seconds to wait before trying again, or None if this claim loop should exit.

        `key` is the claim's idempotency key. If a response is lost, retrying with the same key returns the
        same lease.
        """
        queues = self._settings.queues
        try:
            if self._may_claim is not None:
                decision = await self._unless_stopped(self._may_claim())
                if isinstance(decision, list):
                    queues = decision
                elif decision is None or (decision and self._settings.drain and await self._is_drained()):
                    return None
                elif decision:
                    return decision
            sent_us = self._runtime.elapsed_us()
            claim = self._claim(queues, key, self._settings.wait_seconds if self._waits else 0)
            response = await self._unless_stopped(claim, 0 if self._waits else LAST_CLAIM_SECONDS)
            if response is None:
                await self._release_orphan(key)
                return None
            if isinstance(response, Lease):
                self._clock.observe(sent_us, response.claimed_at, self._runtime.elapsed_us())
                return response
            if self._settings.drain:
                drained = await self._unless_stopped(self._is_drained())
                if drained is not False:
                    return None
        except TRANSIENT_ERRORS as error:
            self._listener.cannot_claim(error)
            return (error.retry_after or RETRY_SECONDS) + self._runtime.uniform(0, RETRY_SECONDS)
        if not self._waits:
            return min(response.retry_after_seconds, self._settings.poll_seconds)
        waited = (self._runtime.elapsed_us() - sent_us) / SECOND_US
        return max(0.0, response.retry_after_seconds - waited)

    async def _claim(
        self, queues: list[str], key: str, wait_seconds: float, kinds: Sequence[str] | None = None
    ) -> Lease | Empty:
        return await self._async_store.claim_or_wait(
            queues,
            self._settings.name,
            self._kinds if kinds is None else list(kinds),
            self._settings.effect_classes,
            idempotency_key=key,
            wait_seconds=wait_seconds,
        )

    async def _unless_stopped(self, awaitable: Awaitable[T], last_seconds: float = 0) -> T | None:
        """Await a request. If the worker stops first, cancel the request and return None.

        `last_seconds` gives the request that much extra time before it is cancelled. Use it for a claim that
        does not long-poll. Such a claim may already have leased a task, and the worker needs the response to
        release it.
        """
        request = asyncio.ensure_future(awaitable)
        stopping: asyncio.Future[Any] = asyncio.ensure_future(self._stopping.wait())
        try:
            await asyncio.wait({request, stopping}, return_when=asyncio.FIRST_COMPLETED)
            if not request.done() and last_seconds:
                await asyncio.wait({request}, timeout=last_seconds)
            if not request.done():
                request.cancel()
                await asyncio.wait({request})
            return None if request.cancelled() else request.result()
        finally:
            stopping.cancel()
            request.cancel()

    async def _release_orphan(self, key: str) -> None:
        """Release the lease that a cancelled claim request may have obtained.

        To find the lease, repeat the claim with the same idempotency key. The repeated claim has an empty
        list of task kinds, so it cannot lease a new task.
        """
        with suppress(TesseraError, TimeoutError):
            async with asyncio.timeout(ORPHAN_SECONDS):
                response = await self._claim(self._settings.queues, key, 0, kinds=[])
                if isinstance(response, Lease):
                    await self._async_store.release(response.task_id, response.fencing_token)

    async def _is_drained(self) -> bool:
        queues = (await self._async_store.counts()).queues
        named = [queues.get(name, QueueCounts()) for name in self._settings.queues]
        return not any(counts.ready or counts.leased or counts.waiting for counts in named)

    async def _sleep(self, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._stopping.wait()

    async def _process(self, lease: Lease) -> None:
        listener: Any = self._listener
        on_delay = getattr(listener, "cannot_hand_in", Log().cannot_hand_in)  # optional in a listener
        held = HeldLease(self._async_store, lease, self._runtime, self._clock, partial(on_delay, lease))
        context = Context(self._store, held)
        handler = self._handlers.get(lease.kind) or self._handlers[ANY]
        attempt = Attempt(handler, held, context, self._runtime)
        self._attempts.add(attempt)
        if self._stopping.is_set():
            attempt.stop()
        try:
            with _in_trace(lease) as span:
                self._last = await attempt.run()
                if span is not None:
                    span.set_attribute("tessera.outcome", self._last.word)
        finally:
            self._attempts.discard(attempt)
        self._listener.settled(self._last)
        if attempt.unfit is not None:
            raise attempt.unfit


@contextmanager
def _in_trace(lease: Lease) -> Iterator[Any]:
    """Enter the task's trace context, and open a span if the application uses OpenTelemetry."""
    with carrying(lease.traceparent):
        if "opentelemetry.trace" not in sys.modules:
            yield None
        else:
            with import_module("tessera.worker.otel_spans").attempt_span(lease) as span:
                yield span
