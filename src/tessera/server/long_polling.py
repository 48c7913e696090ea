"""Long polling for claims, task completion and feed items.

A waiting request holds no thread and no transaction. If a client disconnects before it receives its lease,
the lease is released. A lease claimed with an idempotency key is kept instead, because the client can retry
to get it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final

from tessera.access.grants import Caller
from tessera.api.operations import SURFACE
from tessera.claims.ordered_log import OrderedLog
from tessera.core.errors import RateLimited, TesseraError, Unavailable
from tessera.core.limits import D1_CHANGE_POLL_SECONDS, SECOND_US, WAITERS_TICK_SECONDS
from tessera.core.locations.store_urls import is_d1
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.core.settings import Settings
from tessera.models import (
    AskTask,
    Claim,
    ClaimBatch,
    ClaimNext,
    ClaimTask,
    Empty,
    Lease,
    Leases,
    Model,
    PollFeed,
    Rejected,
    Release,
    SubmitAndClaim,
    SubmittedAndClaimed,
)
from tessera.queue import long_polling
from tessera.server.admission import AdmissionQueue
from tessera.server.claims.chained_claims import ChainedClaims
from tessera.server.claims.claim_withdrawal import OpenClaim, OpenClaims, WithdrawnError
from tessera.server.claims.notifier import FEEDS, Notifier, task_channel, until_changed
from tessera.server.claims.waiting_claims import WaitingClaims
from tessera.server.http.exchange import ClientDisconnected, WaitForDisconnect
from tessera.server.http.routes import RoutedOperation
from tessera.server.telemetry.metrics import Metrics
from tessera.storage.operations_async import run_steps_async
from tessera.storage.port import AsyncEngine, CommitSummary

CONCURRENT_LITE_CLAIMS: Final = 64  # per service; a public log takes seconds to confirm each claim

log = get_logger("tessera.service")


class LongPolling:
    """Handles requests that may wait (long-poll) for a task to claim, a result or a feed item.

    It also limits how many claim requests run concurrently.
    """

    def __init__(
        self,
        engine: AsyncEngine,
        settings: Settings,
        runtime: Runtime,
        notifier: Notifier,
        metrics: Metrics,
        ordered_log: OrderedLog,
    ) -> None:
        self._ordered_log = ordered_log
        self._engine = engine
        self._metrics = metrics
        self._runtime = runtime
        self._notifier = notifier
        self.admission = AdmissionQueue(
            runtime,
            engine.meter,
            settings.max_pending_claims,
            settings.claim_deadline_seconds,
            settings.claims_per_minute,
        )
        self.chained = ChainedClaims(self.admission, self.has_waiters)
        self._lite = asyncio.Semaphore(CONCURRENT_LITE_CLAIMS)
        self._seconds_max = settings.claim_deadline_seconds
        # On D1 every poll is a billed request.
        tick_seconds = D1_CHANGE_POLL_SECONDS if is_d1(settings.store) else WAITERS_TICK_SECONDS
        self._waiters = WaitingClaims(self.release_unseen, tick_seconds)
        self._open_claims = OpenClaims()
        self._release = SURFACE["release"].run()
        self._releases: set[asyncio.Future[Any]] = set()
        self._stopping = False

    def stop(self) -> None:
        """Start shutting down: fail all waiting and future claim requests with `Unavailable`."""
        self._stopping = True
        self.admission.stop()
        self._waiters.stop()

    def on_commit(self, news: CommitSummary) -> None:
        """After a database commit, retry the waiting claim requests that it may affect."""
        self._waiters.on_commit(news)

    async def claim(
        self,
        target: RoutedOperation,
        caller: Caller,
        params: Claim,
        wait_for_disconnect: WaitForDisconnect,
        is_disconnected: Callable[[], bool],
    ) -> Any:
        """Claim a task, waiting up to `wait_seconds` for one to become ready.

        If the service is already processing too many claim requests, this request first waits for its turn.
        """
        self.admission.check_rate_limit(caller.key_id)
        claim = await self._open_claims.open(caller, params)
        attempt = partial(self._attempt_claim, target, caller, params, claim, is_disconnected)
        notifications_before = self._waiters.mark(params)
        try:
            result = await attempt(parked=False)
            if isinstance(result, Empty):
                if not params.wait_seconds:
                    return result
                async with self.admission.waiting():
                    retry = partial(attempt, parked=True)
                    waiting = self._waiters.wait(caller, params, notifications_before, retry)
                    result = await until_disconnect(waiting, wait_for_disconnect)
        except WithdrawnError:
            result = Empty(retry_after_seconds=1)
        if is_disconnected():
            self.release_unseen(caller, params, result)
            raise ClientDisconnected
        return result

    async def submit_and_claim(
        self,
        target: RoutedOperation,
        caller: Caller,
        params: SubmitAndClaim,
        is_disconnected: Callable[[], bool],
    ) -> Any:
        """Submit a worker's results, then claim its next tasks unless the service is too busy."""
        chained = self.chained.begin(caller, params, disconnected=is_disconnected())
        result = None
        try:
            result = await self._engine.submit(target.run, caller, chained.params)
        finally:
            self.chained.end(chained, result)
        if is_disconnected():
            self.release_unseen(caller, params, result)
            raise ClientDisconnected
        return result

    async def lite_claim(
        self,
        target: RoutedOperation,
        caller: Caller,
        params: ClaimNext | ClaimTask,
        is_disconnected: Callable[[], bool],
    ) -> Any:
        """Run a `claim_next` or `claim_task` request.

        These requests can take seconds, because an external log may have to decide which claimant gets the
        task. They have their own concurrency limit, so that they do not delay ordinary claims.

        The lease is kept if the client disconnects, because the client will retry with the same idempotency
        key.
        """
        if self._stopping:
            raise Unavailable("the service is stopping; try again shortly", definite=True)
        try:
            self.admission.check_rate_limit(caller.key_id)
            async with asyncio.timeout(self._seconds_max):
                await self._lite.acquire()
        except RateLimited as error:
            return Rejected("rate_limited", retryable=True, retry_after_seconds=error.retry_after or 1)
        except TimeoutError:
            return Rejected("rate_limited", retryable=True, retry_after_seconds=1)
        try:
            if is_disconnected():
                raise ClientDisconnected
            operation = target.row.start(caller, params, self._ordered_log)
            return await run_steps_async(operation, self._engine, caller)
        finally:
            self._lite.release()

    async def read(
        self, target: RoutedOperation, caller: Caller, params: Model, wait_for_disconnect: WaitForDisconnect
    ) -> Any:
        """Run a read-only operation, long polling if `params.wait` is set.

        A long poll waits for a task to finish or for a feed to have new items.
        """
        if not isinstance(params, AskTask | PollFeed) or not params.wait:
            return await self._engine.read(target.run, caller, params)
        async with self.admission.waiting():
            return await until_disconnect(self._poll(target, caller, params), wait_for_disconnect)

    async def _attempt_claim(
        self,
        target: RoutedOperation,
        caller: Caller,
        params: Claim,
        claim: OpenClaim,
        is_disconnected: Callable[[], bool],
        *,
        parked: bool,
    ) -> Any:
        """Try once to claim a task, after waiting for a turn under the service's concurrency limit.

        `parked` is True if the request is already long polling.
        """
        permit = await self.admission.acquire(
            caller.key_id, params.limit if isinstance(params, ClaimBatch) else 1, parked=parked
        )
        leased = False
        try:
            if is_disconnected():
                raise ClientDisconnected
            result = await claim.attempt(partial(self._engine.submit, target.run, caller, params))
            leased = not isinstance(result, Empty)
            return result
        finally:
            self._metrics.record_latency(target.row.name, self.admission.release(permit, leased=leased))

    async def _poll(self, target: RoutedOperation, caller: Caller, params: AskTask | PollFeed) -> Any:
        until_us = self._runtime.elapsed_us() + int(params.wait * SECOND_US)
        channel = task_channel(params.task_id) if isinstance(params, AskTask) else FEEDS
        while True:
            with self._notifier.listening(channel) as changed:
                result = await self._engine.read(target.run, caller, params)
                left = (until_us - self._runtime.elapsed_us()) / SECOND_US
                if long_polling.ends_wait(result) or left <= 0 or self._stopping:
                    return result
                if isinstance(params, AskTask) and channel != task_channel(result.task_id):
                    channel = task_channel(result.task_id)  # the request follows a requeue
                else:
                    await until_changed(changed, left)

    def has_waiters(self, queue: str) -> bool:
        """Return True if any long-polling request is waiting for a task from `queue`."""
        return self._waiters.has_waiters(queue)

    def release_unseen(self, caller: Caller, params: Claim | SubmitAndClaim, result: Any) -> None:
        """Release the leases of a claim whose client disconnected before receiving them.

        Leases claimed with an idempotency key are kept, because a retry will return them.
        """
        if params.idempotency_key is not None or not isinstance(result, Lease | Leases | SubmittedAndClaimed):
            return
        for lease in [result] if isinstance(result, Lease) else result.leases:
            release = Release(task_id=lease.task_id, fencing_token=lease.fencing_token)
            releasing = asyncio.ensure_future(self._engine.submit(self._release, caller, release))
            self._releases.add(releasing)
            releasing.add_done_callback(self._on_released)

    def _on_released(self, releasing: asyncio.Future[Any]) -> None:
        self._releases.discard(releasing)
        if not releasing.cancelled() and isinstance(error := releasing.exception(), TesseraError):
            log.info("could not release the lease of a disconnected client: %s", error.code)


async def until_disconnect(
    coroutine: Coroutine[Any, Any, Any], wait_for_disconnect: WaitForDisconnect
) -> Any:
    """Await the coroutine, or cancel it and raise `ClientDisconnected` if the client leaves first."""
    work = asyncio.create_task(coroutine)
    disconnect = asyncio.ensure_future(wait_for_disconnect())
    try:
        await asyncio.wait((work, disconnect), return_when=asyncio.FIRST_COMPLETED)
        if work.done():
            return work.result()
        raise ClientDisconnected
    finally:
        for task in (work, disconnect):
            task.cancel()
        await asyncio.gather(work, disconnect, return_exceptions=True)
