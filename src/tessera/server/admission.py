"""Admission control: limit how many claims run at a time, and queue the rest.

`AdmissionLimit` decides how many claims run in the storage engine concurrently. The rest wait in a queue that
is bounded in length and time, and fair across API keys. Heartbeats, submits, cancellations and key lookups
bypass this queue, so they never wait behind claims.

Such a request submits results and then claims more tasks (a chained claim). The submits always run. The claim
runs only if the limit has room immediately. Otherwise the claim is skipped, and the client sends an ordinary
claim, which waits its turn.

Why: docs/decisions/service.md#adaptive-admission-control

Why: docs/decisions/service.md#chained-claims-never-overtake
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final

from msgspec import Struct, structs

from tessera.access.grants import Caller
from tessera.core.errors import RateLimited, TesseraError, Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.queue.models import SubmitAndClaim, SubmittedAndClaimed
from tessera.queue.submit_and_claim import BehindWaitingClaims, without_claim
from tessera.server.throttling import AdmissionLimit, Buckets, FairQueue
from tessera.storage.metrics import EngineMetrics

_MINUTE = 60
# Reasons for rejecting a claim.
QUOTA = "quota"
FULL = "full"
LATE = "late"
# Further requests run a few at a time, so that they cannot stall the event loop.
CONCURRENT_SUBMITS_MAX: Final = 256


class Permit(Struct):
    """A slot under the service's concurrency limit, held while a claim request is processed."""

    claims: int
    since_us: int  # time of admission


Callback = Callable[[Permit | TesseraError], None]


class QueueEntry(Struct, eq=False):
    """A claim or batch of claims that is waiting for its turn to run."""

    callback: Callback
    claims: int
    until_us: int  # deadline for admission
    removed: bool = False  # no longer in the queue


class AdmissionQueue:
    """A waiting line for workers' claim requests, which serves API keys in turn.

    It limits how many claims run at a time and how many requests may wait.
    """

    def __init__(
        self,
        runtime: Runtime,
        meter: EngineMetrics,
        pending_max: int,
        seconds_max: float,
        per_minute: int | None,
    ) -> None:
        self._now_us = runtime.elapsed_us
        self._meter = meter
        self._pending_max = pending_max
        self._wait_us = int(seconds_max * SECOND_US)
        self._quota = None if per_minute is None else Buckets(per_minute, _MINUTE / per_minute)
        self._limit = AdmissionLimit()
        self._queue: FairQueue[QueueEntry] = FairQueue()
        self._by_deadline: deque[QueueEntry] = deque()
        self._timer: asyncio.TimerHandle | None = None
        self._admitting = False
        self._stopping = False
        self.running = 0  # claims running in the engine
        self.queued = 0  # claims and batches waiting for admission
        self.parked = 0  # claims and reads that are long polling
        self.rejected: Counter[str] = Counter({QUOTA: 0, FULL: 0, LATE: 0})  # rejected claims, by reason

    @property
    def limit(self) -> int:
        """The current maximum number of concurrent claims."""
        return self._limit.limit(self._now_us())

    def stop(self) -> None:
        """Reject all queued and future claims."""
        self._stopping = True
        while (entry := self._queue.next()) is not None:
            self._reject(entry, _stopping())

    def check_rate_limit(self, key_id: str | None) -> None:
        """Count a claim against the API key's rate limit, if a limit is set.

        Raises `RateLimited` if the limit is exceeded.
        """
        if self._quota is None:
            return
        seconds = self._quota.take(key_id or "", self._now_us())
        if seconds is not None:
            self.rejected[QUOTA] += 1
            raise RateLimited(
                "this API key has exceeded its rate limit for claims", retry_after_seconds=seconds
            )

    def try_acquire(self, key_id: str | None, claims: int) -> Permit | None:
        """Try to get a permit to run a request now, without waiting. The request makes `claims` claims.

        Returns None if the concurrency limit is reached, other requests are waiting, or the API key is over
        its rate limit. Only a request that gets a permit counts against the rate limit.
        """
        now_us = self._now_us()
        if self._stopping or self.queued or self.running >= self._limit.limit(now_us):
            return None
        if self._quota is not None and self._quota.take(key_id or "", now_us) is not None:
            return None
        return self._begin(claims, now_us)

    async def acquire(self, key_id: str | None, claims: int, *, parked: bool = False) -> Permit:
        """Wait until the concurrency limit lets a claim request run, and return a permit.

        Pass the permit to `release` afterwards.

        Args:
            claims: The number of tasks requested.
            parked: True if this is a long poll that is trying again. It is exempt from the cap on the number
                of waiting requests.

        Raises:
            RateLimited: The wait timed out, or too many requests are waiting.
            Unavailable: The service is stopping.
        """
        future: asyncio.Future[Permit] = asyncio.get_running_loop().create_future()
        entry = self.request_permit(partial(self._resolve, future), key_id, claims, parked=parked)
        try:
            return await future
        except asyncio.CancelledError:
            if future.done() and not future.cancelled() and future.exception() is None:
                self.release(future.result(), leased=False)  # admitted just before the cancellation
            elif entry is not None and not entry.removed:
                self._dequeue(entry)
            raise

    def request_permit(
        self, callback: Callback, key_id: str | None, claims: int, *, parked: bool = False
    ) -> QueueEntry | None:
        """Ask for a permit to run a claim request, and pass it to `callback` when there is capacity.

        Returns the request's entry in the waiting line, or None if `callback` was called immediately.

        Args:
            callback: Receives the permit, which must be passed to `release` afterwards. Receives
                `RateLimited` instead if the wait times out or the line is full, and `Unavailable` if the
                service is stopping.
            key_id: The API key that makes the request.
            claims: The number of tasks requested. This may exceed the concurrency limit.
            parked: True if the request is already long polling. It may then join the line even if the line is
                full.
        """
        now_us = self._now_us()
        if self._stopping:
            callback(_stopping())
        elif not self.queued and self.running < self._limit.limit(now_us):
            callback(self._begin(claims, now_us))
        elif not parked and self._is_full:
            callback(self._too_many())
        else:
            return self._enqueue(callback, key_id or "", claims, now_us)
        return None

    def release(self, permit: Permit, *, leased: bool) -> int:
        """Free the capacity that a finished claim request used, and let waiting requests run.

        Returns the request's run time in microseconds. Set `leased` if the request got a task. Only such
        requests are used to tune the concurrency limit, because an empty claim can be misleadingly fast.
        """
        self.running -= permit.claims
        now_us = self._now_us()
        took_us = now_us - permit.since_us
        if leased:
            self._limit.record(now_us, took_us, self._meter.sync_us, self.queued > 0)
        self._admit_queued(now_us)
        return took_us

    @asynccontextmanager
    async def waiting(self) -> AsyncIterator[None]:
        """Reserve a long-polling slot for the `async with` block. Raise `RateLimited` if none is free."""
        if self._stopping:
            raise _stopping()
        if self._is_full:
            raise self._too_many()
        self.parked += 1
        try:
            yield
        finally:
            self.parked -= 1

    def _begin(self, claims: int, now_us: int) -> Permit:
        permit = Permit(claims, now_us)
        self.running += claims
        return permit

    def _resolve(self, future: asyncio.Future[Permit], outcome: Permit | TesseraError) -> None:
        if isinstance(outcome, TesseraError):
            if not future.done():
                future.set_exception(outcome)
        elif future.done():  # cancelled, but not yet removed from the queue
            self.release(outcome, leased=False)
        else:
            future.set_result(outcome)

    def _enqueue(self, callback: Callback, key_id: str, claims: int, now_us: int) -> QueueEntry:
        entry = QueueEntry(callback, claims, now_us + self._wait_us)
        self._queue.add(key_id, entry, claims)
        self.queued += 1
        while self._by_deadline and self._by_deadline[0].removed:
            self._by_deadline.popleft()
        self._by_deadline.append(entry)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(self._wait_us / SECOND_US, self._expire)
        self._admit_queued(now_us)  # all earlier entries may have been cancelled
        return entry

    def _dequeue(self, entry: QueueEntry) -> None:
        entry.removed = True
        self.queued -= 1

    def _admit_queued(self, now_us: int) -> None:
        """Give permits to waiting claim requests until the concurrency limit is reached.

        A nested call, made from a request's callback, does nothing.
        """
        if self._admitting or not self.queued:
            return
        self._admitting = True
        try:
            limit = self._limit.limit(now_us)
            while self.running < limit and (entry := self._queue.next()) is not None:
                if not entry.removed:
                    self._dequeue(entry)
                    entry.callback(self._begin(entry.claims, now_us))
        finally:
            self._admitting = False

    def _expire(self) -> None:
        """Reject queued claims whose deadline has passed."""
        self._timer = None
        now_us = self._now_us()
        while self._by_deadline and (self._by_deadline[0].removed or self._by_deadline[0].until_us <= now_us):
            entry = self._by_deadline.popleft()
            if not entry.removed:
                self.rejected[LATE] += 1
                seconds = self._limit.wait_seconds(self.queued)
                late = RateLimited(
                    "the service is busy: the claim timed out waiting for its turn",
                    retry_after_seconds=seconds,
                )
                self._reject(entry, late)
        if self._by_deadline:
            after = (self._by_deadline[0].until_us - now_us) / SECOND_US
            self._timer = asyncio.get_running_loop().call_later(after, self._expire)

    def _reject(self, entry: QueueEntry, error: TesseraError) -> None:
        if not entry.removed:
            self._dequeue(entry)
            entry.callback(error)

    @property
    def _is_full(self) -> bool:
        return self.queued + self.parked >= self._pending_max

    def _too_many(self) -> TesseraError:
        self.rejected[FULL] += 1
        seconds = self._limit.wait_seconds(self.queued)
        return RateLimited("too many claims are waiting", retry_after_seconds=seconds)


def _stopping() -> TesseraError:
    return Unavailable("the service is stopping", definite=True)


class Chained(Struct, frozen=True):
    """A `submit_and_claim` request that is ready to run.

    `permit` is its slot under the service's limit on concurrent claims. If no slot was free, `permit` is None
    and the request only submits results, without claiming new tasks.
    """

    params: SubmitAndClaim
    permit: Permit | None


class ChainedClaims:
    """Lets a `submit_and_claim` request claim new tasks only while the service has spare capacity."""

    def __init__(self, admission: AdmissionQueue, has_waiters: Callable[[str], bool]) -> None:
        """Create the gate that decides whether a `submit_and_claim` request may claim tasks.

        `admission` limits how many claims run concurrently. `has_waiters(name)` returns True if another claim
        is already long polling on that queue. The waiting claim then has priority.
        """
        self._admission = admission
        self._has_waiters = has_waiters
        self._submits = 0  # in the requests that are running

    @property
    def is_busy(self) -> bool:
        """True if so many results are being submitted that more could stall the event loop."""
        return self._submits >= CONCURRENT_SUBMITS_MAX

    def begin(self, caller: Caller, params: SubmitAndClaim, *, disconnected: bool) -> Chained:
        """Decide whether a `submit_and_claim` request may claim new tasks, or only submit.

        The claim is dropped if the client has disconnected, the service is at capacity, or the API key is
        over its rate limit.

        Run the request with the returned object's `params`, and then pass that object to `end`.
        """
        self._submits += len(params.submits)
        permit = None if disconnected else self._admission.try_acquire(caller.key_id, params.limit)
        if permit is None:
            return Chained(without_claim(params), None)
        if any(self._has_waiters(name) for name in params.queues or [params.queue or ""]):
            params = BehindWaitingClaims(**structs.asdict(params))
        return Chained(params, permit)

    def end(self, chained: Chained, outcome: Any) -> None:
        """Finish a `submit_and_claim` request, freeing its slot under the limit on concurrent claims.

        `outcome` is the request's result. If the request failed, pass its error or None.
        """
        self._submits -= len(chained.params.submits)
        if chained.permit is not None:
            leased = isinstance(outcome, SubmittedAndClaimed) and bool(outcome.leases)
            self._admission.release(chained.permit, leased=leased)
