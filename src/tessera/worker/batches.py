"""Combine a worker's simultaneous `heartbeat` or `submit` calls into batch requests.

Each caller makes one request and gets its own response or error, as if it had called the store directly. If
the store rejects a whole batch, each request in it is resent separately.

Requests that are part of a sampled OpenTelemetry trace are not batched, because an HTTP request can carry
only one trace context.

Why: docs/decisions/clients-and-workers.md#the-worker-batches-without-waiting
"""

from __future__ import annotations

import asyncio
import contextvars
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec

from tessera.api.results import with_values
from tessera.client import AsyncTessera
from tessera.client.retries import Intercepted
from tessera.core import errors, trace_context
from tessera.core.canonical_json import encode_with_models
from tessera.core.limits import SUBMITS_PER_BATCH_MAX
from tessera.queue.models import Lease
from tessera.worker.slots import Slot

BYTES_MAX: Final = 256 << 10  # too small to exceed the service's limit on arrays and objects in a body
IN_FLIGHT: Final = 2  # one batch for the store to work on, while the worker handles the other's response
SLOW_SECONDS: Final = 0.05  # after this long, a batch no longer holds back later entries
ITERATIONS_PER_HANDLER_MAX: Final = 8  # of the event loop, for a typed task that returns immediately
TRANSIENT_ERRORS: Final = (errors.Unavailable, errors.RateLimited)


class Entry(msgspec.Struct, frozen=True, gc=False):
    """One encoded request that is waiting to be batched, and the future that receives its response.

    Attributes:
        slot: The concurrency slot that this request frees, so that the batch can claim a new task. Set only
            when submitting a successful result.
    """

    request: msgspec.Raw
    response: asyncio.Future[Any]
    slot: Slot | None


class Batcher(ABC):
    """Combines concurrent calls to one store operation, such as `heartbeat`, into batch requests.

    A call is normally sent on the next iteration of the event loop. While `in_flight_max` batches await
    responses, new calls are held back to form a larger batch, for at most about `SLOW_SECONDS`.
    """

    def __init__(self, store: AsyncTessera, operation: str) -> None:
        self._store = store
        self._operation = operation
        self.entries_max = SUBMITS_PER_BATCH_MAX
        self.in_flight_max = IN_FLIGHT
        self._context = contextvars.copy_context()  # a batch belongs to no attempt's trace
        self._is_failing = False  # the last request found the store unavailable
        self._waiting: list[Entry] = []
        self._waiting_bytes = 0
        self._requests: set[asyncio.Task[None]] = set()
        self._sender: asyncio.Task[None] | None = None  # of `_waiting`, while that batch can grow
        self._slow_at: list[float] = []  # for each batch in flight, when it stops holding back others
        self._may_have_room = asyncio.Event()

    def call(self, fields: Mapping[str, Any], slot: Slot | None = None) -> Awaitable[Any]:
        """Add a request with these `fields` to the next batch, and return an awaitable for its response.

        A large request is sent on its own. So is a request that OpenTelemetry is tracing, because a batch
        cannot carry a separate trace context for each request.
        """
        request = encode_with_models(fields)
        if len(request) > BYTES_MAX or _is_traced():
            return self._store.door.call(self._operation, request)
        loop = asyncio.get_running_loop()
        is_full = len(self._waiting) >= self.entries_max or self._waiting_bytes + len(request) > BYTES_MAX
        if is_full or self._sender is None or self._sender.done():
            self._waiting = []
            self._waiting_bytes = 0
            self._may_have_room.set()  # a full batch is not held back
            sending = self._send_in_turn(self._waiting, loop)
            self._sender = asyncio.Task(sending, loop=loop, context=self._context.copy())
            self._requests.add(self._sender)
        response = loop.create_future()
        self._waiting.append(Entry(msgspec.Raw(request), response, slot))
        self._waiting_bytes += len(request)
        return response

    async def close(self) -> None:
        """Cancel any remaining requests. Call this only after all of the worker's tasks have ended."""
        for request in self._requests:
            request.cancel()
        if self._requests:
            await asyncio.wait(self._requests)

    @abstractmethod
    async def _send(self, entries: list[Entry]) -> None:
        """Send the entries, in one request if possible, and deliver their responses."""

    async def _send_each(self, entries: list[Entry]) -> None:
        if len(entries) == 1:
            await self._send_one(entries[0])
        else:
            await asyncio.gather(*map(self._send_one, entries))

    async def _send_one(self, entry: Entry) -> None:
        try:
            outcome = await self._store.door.call(self._operation, bytes(entry.request))
        except Exception as error:
            outcome = error
        self._deliver([entry], [outcome])

    def _request(self, operation: str, **fields: Any) -> Awaitable[Any]:
        return self._store.door.call(operation, msgspec.json.encode(fields))

    def _deliver(self, entries: Sequence[Entry], outcomes: Sequence[Any]) -> None:
        """Resolve each entry's future with the matching item of `outcomes`.

        An outcome is a response, an exception, or an error as a dict. Entries whose caller has stopped
        waiting are skipped.
        """
        self._is_failing = isinstance(outcomes[0], TRANSIENT_ERRORS)
        for entry, outcome in zip(entries, outcomes, strict=True):
            if entry.response.done():
                continue
            if isinstance(outcome, dict):
                entry.response.set_exception(errors.from_problem(outcome))
            elif isinstance(outcome, Exception):
                entry.response.set_exception(outcome)
            else:
                entry.response.set_result(outcome)

    async def _send_in_turn(self, batch: list[Entry], loop: asyncio.AbstractEventLoop) -> None:
        """Send a batch, which grows until its turn. If it is rejected as a whole, resend each entry alone."""
        in_flight = self.in_flight_max
        while batch is self._waiting:
            if len(self._slow_at) < in_flight or self._slow_at[-in_flight] <= loop.time():
                self._waiting = []
                self._sender = None
                break
            self._may_have_room.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout_at(self._slow_at[-in_flight]):
                    await self._may_have_room.wait()
        slow_at = loop.time() + SLOW_SECONDS
        self._slow_at.append(slow_at)
        try:
            if entries := [entry for entry in batch if not entry.response.done()]:
                await self._send(entries)
        except Intercepted:  # a proxy may object only to the batch, or to one of its entries
            await self._send_each(entries)
        except TRANSIENT_ERRORS as error:  # each attempt retries for as long as its own lease allows
            self._deliver(entries, [error] * len(entries))
        except Exception:
            await self._send_each(entries)
        finally:
            self._requests.discard(asyncio.current_task(loop))
            self._slow_at.remove(slow_at)
            self._may_have_room.set()


class HeartbeatBatcher(Batcher):
    """Sends heartbeats in batches."""

    def __init__(self, store: AsyncTessera) -> None:
        super().__init__(store, "heartbeat")

    async def _send(self, entries: list[Entry]) -> None:
        if len(entries) == 1:
            await self._send_each(entries)
            return
        response = await self._request("heartbeat_batch", heartbeats=[entry.request for entry in entries])
        self._deliver(entries, response.results)


class Refill(msgspec.Struct, frozen=True):
    """A request for the worker's next tasks, sent along with the results of its previous tasks."""

    fields: Mapping[str, Any]
    answered: Callable[[list[Lease]], None]  # starts the claimed tasks
    unanswered: Callable[[], None]  # sends the claim alone, if no request has served it


class ResultBatcher(Batcher):
    """Submits results in batches, and claims the worker's next tasks in the same request."""

    def __init__(self, store: AsyncTessera, refills: Callable[[list[Slot]], Refill | None]) -> None:
        super().__init__(store, "submit")
        self._refills = refills

    async def _send(self, entries: list[Entry]) -> None:
        may_claim = not self._is_failing  # or results could pile up without limit
        refill = self._refills([each.slot for each in entries if each.slot]) if may_claim else None
        submits = [entry.request for entry in entries]
        if refill is not None:
            await self._submit_and_claim(entries, submits, refill)
        elif len(entries) > 1:
            self._deliver(entries, (await self._request("submit_batch", submits=submits)).results)
        else:
            await self._send_each(entries)

    async def _submit_and_claim(
        self, entries: list[Entry], submits: list[msgspec.Raw], refill: Refill
    ) -> None:
        try:
            response = await self._request("submit_and_claim", submits=submits, **refill.fields)
            leases = with_values(response.leases)
            self._deliver(entries, response.results)
            await asyncio.sleep(0)  # the listener hears of these results first, and may stop the worker
        except BaseException:
            refill.unanswered()
            raise
        if not leases and response.retry_after_seconds == 0:
            refill.unanswered()
            return
        refill.answered(leases)
        if self._waiting:
            await self._let_results_join(len(leases))

    async def _let_results_join(self, started: int) -> None:
        """Hold back the waiting results, so that those of new handlers that return immediately join them."""
        batch = self._waiting
        expected = len(batch) + started
        for _ in range(ITERATIONS_PER_HANDLER_MAX):
            if batch is not self._waiting or len(batch) >= expected:
                return
            await asyncio.sleep(0)


def _is_traced() -> bool:
    """Return True if the current trace has the `sampled` flag."""
    traceparent = trace_context.current()
    return traceparent is not None and int(traceparent[-1], 16) % 2 == 1
