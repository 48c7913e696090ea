"""Admission control: limit how many claims run at a time, and queue the rest.

`AdmissionLimit` decides how many claims run in the storage engine concurrently. The rest wait in a queue that
is bounded in length and time, and fair across API keys. Heartbeats, submits, cancellations and key lookups
bypass this queue, so they never wait behind claims.

A claim is a worker's request for a task. A claim that is `parked` found no task and is long polling for one.

Why: docs/decisions/service.md#adaptive-admission-control
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from msgspec import Struct

from tessera.core.errors import RateLimited, TesseraError, Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.server.throttling import AdmissionLimit, Buckets, FairQueue
from tessera.storage.metrics import EngineMetrics

_MINUTE = 60
# Reasons for rejecting a claim.
QUOTA = "quota"  # its API key is over the rate limit
FULL = "full"  # too many requests are waiting
LATE = "late"  # it waited too long for its turn


class Permit(Struct):
    """A slot under the service's concurrency limit, held while a claim request is processed."""

    claims: int
    since_us: int  # time of admission


class QueueEntry(Struct, eq=False):
    """A claim or batch of claims that is waiting for its turn to run."""

    future: asyncio.Future[Permit]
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
            self._reject(entry, stopping_error())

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
            claims: The number of tasks requested. This may exceed the concurrency limit.
            parked: True if this is a long poll that is trying again. It is exempt from the cap on the number
                of waiting requests.

        Raises:
            RateLimited: The wait timed out, or too many requests are waiting.
            Unavailable: The service is stopping.
        """
        now_us = self._now_us()
        if self._stopping:
            raise stopping_error()
        if not self.queued and self.running < self._limit.limit(now_us):
            return self._begin(claims, now_us)
        if not parked and self._is_full:
            raise self._too_many()

        future: asyncio.Future[Permit] = asyncio.get_running_loop().create_future()
        entry = QueueEntry(future, claims, now_us + self._wait_us)
        self._enqueue(entry, key_id or "", now_us)
        try:
            return await future
        except asyncio.CancelledError:
            if future.done() and not future.cancelled() and future.exception() is None:
                self.release(future.result(), leased=False)  # admitted just before the cancellation
            elif not entry.removed:
                self._dequeue(entry)
            raise

    def release(self, permit: Permit, *, leased: bool) -> int:
        """Free the capacity that a finished claim request used, and let waiting requests run.

        Returns the request's run time in microseconds. Set `leased` if the request got a task. Only such
        requests are used to tune the concurrency limit, because an empty claim can be misleadingly fast.
        """
        self.running -= permit.claims
        now_us = self._now_us()
        took_us = now_us - permit.since_us
        if leased:
            self._limit.record(now_us, took_us, self._meter.sync_us, crowded=self.queued > 0)
        self._admit_queued(now_us)
        return took_us

    @asynccontextmanager
    async def waiting(self) -> AsyncIterator[None]:
        """Reserve a long-polling slot for the `async with` block. Raise `RateLimited` if none is free."""
        if self._stopping:
            raise stopping_error()
        if self._is_full:
            raise self._too_many()
        self.parked += 1
        try:
            yield
        finally:
            self.parked -= 1

    def _begin(self, claims: int, now_us: int) -> Permit:
        self.running += claims
        return Permit(claims, now_us)

    def _enqueue(self, entry: QueueEntry, key_id: str, now_us: int) -> None:
        self._queue.add(key_id, entry, entry.claims)
        self.queued += 1
        while self._by_deadline and self._by_deadline[0].removed:
            self._by_deadline.popleft()
        self._by_deadline.append(entry)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(self._wait_us / SECOND_US, self._expire)
        self._admit_queued(now_us)  # all earlier entries may have been cancelled

    def _dequeue(self, entry: QueueEntry) -> None:
        entry.removed = True
        self.queued -= 1

    def _admit_queued(self, now_us: int) -> None:
        """Give permits to waiting claim requests until the concurrency limit is reached."""
        if not self.queued:
            return
        limit = self._limit.limit(now_us)
        while self.running < limit and (entry := self._queue.next()) is not None:
            if not entry.removed:
                self._dequeue(entry)
                if not entry.future.cancelled():
                    entry.future.set_result(self._begin(entry.claims, now_us))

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
            delay_seconds = (self._by_deadline[0].until_us - now_us) / SECOND_US
            self._timer = asyncio.get_running_loop().call_later(delay_seconds, self._expire)

    def _reject(self, entry: QueueEntry, error: TesseraError) -> None:
        if not entry.removed:
            self._dequeue(entry)
            if not entry.future.cancelled():
                entry.future.set_exception(error)

    @property
    def _is_full(self) -> bool:
        return self.queued + self.parked >= self._pending_max

    def _too_many(self) -> TesseraError:
        self.rejected[FULL] += 1
        seconds = self._limit.wait_seconds(self.queued)
        return RateLimited("too many claims are waiting", retry_after_seconds=seconds)


def stopping_error() -> TesseraError:
    """Return the error for a request that a stopping service rejects."""
    return Unavailable("the service is stopping", definite=True)
