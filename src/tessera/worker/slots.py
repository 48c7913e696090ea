"""A worker's time at its queues: slots that each carry one lease at a time, until told to stop.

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
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.trace_context import carrying
from tessera.library import Tessera
from tessera.queue.models import Empty, Lease, QueueCounts
from tessera.worker.attempt import Attempt, Handler
from tessera.worker.context import Context
from tessera.worker.held_lease import NO_ANSWER, Holding
from tessera.worker.lease_clock import StoreClock
from tessera.worker.reports import Listener, Log, Report

RETRY_SECONDS: Final = 1.0  # after a claim that was not answered, if the refusal names no time
LAST_CLAIM_SECONDS: Final = 1.0  # for a claim that waits for nothing, once the worker was told to stop
CLEAR_SECONDS: Final = 4.0  # for looking whether a claim that was hung up got something all the same
ANY: Final = "*"
Answer = TypeVar("Answer")
MayClaim = Callable[[], Awaitable[float | list[str]]]  # seconds to wait, or the queues to claim from


class Settings(Struct, frozen=True):
    """How a worker is to work, and until when."""

    queues: list[str]
    name: str
    effect_classes: list[str] | None
    wait_seconds: float
    poll_seconds: float
    grace_seconds: float
    once: bool = False  # end after one task
    drain: bool = False  # end when there is nothing left to do
    one_look: bool = False  # claim once; carry what there is, or end


class Shift:
    """One run of a worker, on one event loop. A slot that is refused ends the shift with that refusal."""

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
        self._waits = waits and settings.wait_seconds > 0 and not (settings.drain or settings.one_look)
        self._handlers = handlers
        self._kinds = None if ANY in handlers else sorted(handlers)
        self._listener = listener
        self._runtime = runtime
        self._clock = StoreClock()
        self._stopping = asyncio.Event()  # nothing is claimed any more
        self._attempts: set[Attempt] = set()
        self._last: Report | None = None

    async def work(self, slots: int) -> Report | None:
        """Fill the slots and wait for their end; what became of the last task."""
        single = self._settings.once or self._settings.one_look
        running = [asyncio.ensure_future(self._slot()) for _ in range(1 if single else slots)]
        try:
            _, others = await asyncio.wait(running, return_when=asyncio.FIRST_EXCEPTION)
            if others:  # one was refused; the others come to their end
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
        """Claim nothing any more, and let the handlers come to their end."""
        self._stopping.set()

    def stop(self, at_once: bool = False) -> None:
        """Claim nothing any more and tell the handlers; give back at once, or after the grace."""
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
        if self._clock.unseen:
            await self._look_at_clock()
        key = self._runtime.new_id("work:")
        while not self._stopping.is_set():
            answer = await self._next(key)
            if isinstance(answer, Lease):
                key = self._runtime.new_id("work:")
                await self._carry(answer)
                if self._settings.once:
                    return
            elif answer is None:
                return
            else:
                await self._rest(answer)
            if self._settings.one_look:
                return

    async def _look_at_clock(self) -> None:
        """Health shows the store's clock. A claim does too, but one that waited for work tells it badly."""
        sent_us = self._runtime.elapsed_us()
        with suppress(*NO_ANSWER):
            health = await self._unless_stopped(asyncio.ensure_future(self._async_store.health()))
            if health is not None:
                self._clock.saw(sent_us, health.time, self._runtime.elapsed_us())

    async def _next(self, key: str) -> Lease | float | None:
        """The next lease, or in how many seconds to ask again, or None when it is time to end. The key makes
        asking again safe: a claim whose answer was lost gives the same lease.
        """
        queues = self._settings.queues
        try:
            if self._may_claim is not None:
                said = await self._unless_stopped(asyncio.ensure_future(self._may_claim()))
                if isinstance(said, list):
                    queues = said
                elif said is None or (said and self._settings.drain and await self._is_drained()):
                    return None
                elif said:
                    return said
            sent_us = self._runtime.elapsed_us()
            claim = asyncio.ensure_future(
                self._claim(queues, key, self._settings.wait_seconds if self._waits else 0)
            )
            answer = await self._unless_stopped(claim, 0 if self._waits else LAST_CLAIM_SECONDS)
            if answer is None:
                await self._clear(key)
                return None
            if isinstance(answer, Lease):
                self._clock.saw(sent_us, answer.claimed_at, self._runtime.elapsed_us())
                return answer
            if self._settings.drain:
                drained = await self._unless_stopped(asyncio.ensure_future(self._is_drained()))
                if drained is not False:
                    return None
        except NO_ANSWER as trouble:
            self._listener.cannot_claim(trouble)
            return (trouble.retry_after or RETRY_SECONDS) + self._runtime.uniform(0, RETRY_SECONDS)
        if not self._waits:
            return min(answer.retry_after_seconds, self._settings.poll_seconds)
        waited = (self._runtime.elapsed_us() - sent_us) / SECOND_US
        return max(0.0, answer.retry_after_seconds - waited)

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

    async def _unless_stopped(self, asked: asyncio.Future[Answer], last_seconds: float = 0) -> Answer | None:
        """What the store answers. None when the worker was told to stop before that, and the answer has not
        come within `last_seconds` either: a claim that waits for nothing is seen to its end if the store
        answers at all, for its lease would have to be given back.
        """
        stopping: asyncio.Future[Any] = asyncio.ensure_future(self._stopping.wait())
        ends: set[asyncio.Future[Any]] = {asked, stopping}
        try:
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
            if not asked.done() and last_seconds:
                await asyncio.wait({asked}, timeout=last_seconds)
            if not asked.done():
                asked.cancel()
                await asyncio.wait({asked})
            return None if asked.cancelled() else asked.result()
        finally:
            stopping.cancel()
            asked.cancel()

    async def _clear(self, key: str) -> None:
        """A claim was hung up. Should it have got a lease all the same, its key brings it again, to be given
        back. A claim for no kind at all gets nothing else.
        """
        with suppress(TesseraError, TimeoutError):
            async with asyncio.timeout(CLEAR_SECONDS):
                answer = await self._claim(self._settings.queues, key, 0, kinds=[])
                if isinstance(answer, Lease):
                    await self._async_store.release(answer.task_id, answer.fencing_token)

    async def _is_drained(self) -> bool:
        queues = (await self._async_store.counts()).queues
        named = [queues.get(name, QueueCounts()) for name in self._settings.queues]
        return not any(counts.ready or counts.leased or counts.waiting for counts in named)

    async def _rest(self, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._stopping.wait()

    async def _carry(self, lease: Lease) -> None:
        listener: Any = self._listener
        tell = getattr(listener, "cannot_hand_in", Log().cannot_hand_in)  # older listeners know no such call
        holding = Holding(self._async_store, lease, self._runtime, self._clock, partial(tell, lease))
        context = Context(self._store, holding)
        handler = self._handlers.get(lease.kind) or self._handlers[ANY]
        attempt = Attempt(handler, holding, context, self._runtime)
        self._attempts.add(attempt)
        if self._stopping.is_set():
            attempt.stop()
        try:
            with _in_trace(lease) as span:
                self._last = await attempt.carry_out()
                if span is not None:
                    span.set_attribute("tessera.outcome", self._last.word)
        finally:
            self._attempts.discard(attempt)
        self._listener.settled(self._last)
        if attempt.unfit is not None:
            raise attempt.unfit


@contextmanager
def _in_trace(lease: Lease) -> Iterator[Any]:
    """Work in the trace of the task, and as a span of it where the program uses OpenTelemetry."""
    with carrying(lease.traceparent):
        if "opentelemetry.trace" not in sys.modules:
            yield None
        else:
            with import_module("tessera.worker.otel_spans").working(lease) as span:
                yield span
