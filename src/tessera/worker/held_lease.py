"""Keep a worker's lease alive with heartbeats, and report the task's outcome to the store.

Requests are retried while the store is unavailable, and a lease that lapsed meanwhile is reclaimed.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from contextlib import suppress
from enum import Enum
from functools import partial
from math import inf
from typing import Any, Final, TypeVar

from msgspec import Struct, field, structs

from tessera import models
from tessera.client import AsyncTessera
from tessera.core import errors
from tessera.core.limits import CHILDREN_PER_SPLIT_MAX, SECOND_US
from tessera.core.names import LAPSED
from tessera.core.runtime import Runtime
from tessera.worker import children
from tessera.worker.background import Background
from tessera.worker.batches import TRANSIENT_ERRORS, UNKNOWN_OPERATION, Batcher
from tessera.worker.free_slots import Slot
from tessera.worker.lease_clock import StoreClock, deadline_us
from tessera.worker.outcomes import Failed, Release
from tessera.worker.shared_timer import SharedTimer

HEARTBEAT_SECONDS_MIN: Final = 0.2
HEARTBEAT_TIMEOUT_SECONDS_MIN: Final = 0.5
RETRY_SECONDS: Final = 1.0  # between retries while the store is unavailable
TRIES_MIN: Final = 5
END_SECONDS_MIN: Final = 5.0  # minimum time allowed for ending a lease, even one that may have expired
QUERY_SECONDS: Final = 2.0  # timeout for queries about the state of a lease
WARN_AFTER_SECONDS: Final = 1.0  # delay before warning that the store has not accepted a result
CHECKS_BEFORE_WARNING: Final = 10  # spread over that delay; a blocked event loop uses up only one
PROGRESS_SECONDS: Final = 1.0  # minimum interval between heartbeats that carry progress
EARLY_RENEWAL_HEARTBEATS: Final = 5  # a lease that an outage takes to its maximum duration is lost for good
EXCUSES_MAX: Final = 3  # renewals without progress, for a task that others' blocking calls have delayed
_REJECTIONS: Final = (errors.StaleLease, errors.ScopeDenied)  # the second follows a change of the API key
T = TypeVar("T")
log = logging.getLogger("tessera.worker")


class LeaseStatus(Enum):
    """The state of a lease according to a heartbeat."""

    LIVE = "the lease is live"
    UNKNOWN = "the store is unavailable and the lease may still be live"
    LOST = "the store rejected the heartbeat"
    EXPIRED = "the store is unavailable and the lease has expired by the local clock"
    TIMED_OUT = "the lease is about to reach its maximum duration, and the handler shows no progress"


class Link(Struct, frozen=True):
    """The store connection, batchers, clock and timer that a worker uses for all of its leases.

    `on_submit_delayed` is called if the store is slow to accept a result. It receives the lease, and the
    minimum number of seconds for which the worker will keep trying.

    `find_unreceived` asks a store for the leases that the worker has claimed, but not yet received.
    """

    store: AsyncTessera
    results: Batcher
    heartbeats: Batcher
    runtime: Runtime
    clock: StoreClock
    timer: SharedTimer
    on_submit_delayed: Callable[[models.Lease, float], None] = lambda lease, seconds: None
    background: Background = field(default_factory=Background)
    find_unreceived: Callable[[AsyncTessera], Awaitable[list[models.Lease]]] | None = None


class HeldLease:
    """A lease held by this worker.

    The store decides whether the lease is still valid. While the store is unavailable, the worker estimates
    the expiry with its own clock. At worst, the worker abandons the task too early, and the task is retried.

    Attributes:
        is_patient: Retry requests for as long as an outage lasts, instead of until the lease expires.
            This does not apply to a program's result, whose loss `tessera work` reports in its exit code.
        will_retry: Set for a durable task. Tells whether an error after so many failures leads to a retry.
        handled_children: The ids of the failed children that have no part in a durable task's failure.
    """

    is_patient = False
    handled_children: tuple[str, ...] = ()
    will_retry: Callable[[BaseException, float], bool] | None = None

    def __init__(self, link: Link, lease: models.Lease, slot: Slot | None = None) -> None:
        """Track a newly claimed lease.

        `slot` is the concurrency slot that the task occupies. If it is given, submitting a successful result
        can also claim the worker's next task.
        """
        self.lease = lease
        self.link = link
        self.received_us = self._sent_us = link.runtime.elapsed_us()
        self._slot = slot
        self._store = link.store
        self._runtime = link.runtime
        self._clock = link.clock
        self._deadline_us = deadline_us(link.clock, lease)
        self._end_seconds = 0.0  # the time allowed for ending the lease
        self._end_by = 0.0  # when that time is up, on the event loop's clock
        self._checks = 0  # how often the request to end the lease was found unanswered
        self._ending: asyncio.Task[Any] | None = None  # sends that request; None once its time is up
        self._is_submitting = False
        self._release_seconds: float | None = None
        self._result_seconds: float | None = None
        self._unsent_progress: dict[str, Any] = {}  # progress to send with the next heartbeat
        self._has_progress = False  # reported since the last heartbeat was sent
        self._progress_sent_us = self._excuses = 0
        self.when_progressed: Callable[[], None] | None = None
        self.when_renewed: Callable[[models.Lease], object] | None = None
        self.shows_life: Callable[[], bool] | None = None  # True if the work was active since the last call
        self._made_progress = False  # this process reported progress under the current lease
        self._last_progress_at: str | None = None  # of the report that justified the last renewal
        self._may_renew, self._expires_at = True, lease.expires_at
        self._was_cancelled = False
        self._is_over = False  # the store has rejected the lease for good, or the worker is ending it
        self._renewing_token: int | None = None  # the fencing token for which a renewal was requested

    @property
    def seconds_left(self) -> float:
        """The seconds for which the lease is certain to last without another heartbeat.

        A negative value means that the lease may have expired.
        """
        return (self._deadline_us - self._runtime.elapsed_us()) / SECOND_US

    @property
    def hard_seconds_left(self) -> float:
        """The seconds until the lease reaches its maximum duration."""
        return (self._clock.local_us(self.lease.hard_expires_at) - self._runtime.elapsed_us()) / SECOND_US

    @property
    def has_overdue_result(self) -> bool:
        """True if a result is still being submitted, although the lease may have expired."""
        return self._is_submitting and self.seconds_left <= 0

    @property
    def interval_seconds(self) -> float:
        """The seconds between this worker's heartbeats: half of the queue's `heartbeat_seconds`."""
        return max(HEARTBEAT_SECONDS_MIN, self.lease.heartbeat_seconds / 2)

    @property
    def has_retries(self) -> bool:
        """False if a timeout must be the task's final failure, whatever its queue allows."""
        return self.will_retry is None or self.will_retry(Failed(), self.lease.failures)

    @property
    def seconds_until_timeout(self) -> float:
        """The seconds until the handler times out, or infinity while heartbeats still extend the lease.

        A handler that supervises a program (`shows_life`) stops it once the lease has lapsed instead.
        """
        is_last = self._expires_at == self.lease.hard_expires_at and self.shows_life is None
        return self.seconds_left + self._clock.uncertainty_seconds if is_last else inf

    @property
    def _seconds_since_heartbeat(self) -> float:
        return (self._runtime.elapsed_us() - self._sent_us) / SECOND_US

    def report_progress(self, progress: dict[str, Any]) -> None:
        """Add progress to the next heartbeat and send that heartbeat early."""
        self._unsent_progress |= progress
        self._made_progress = self._has_progress = True
        if self.when_progressed is not None:
            self.when_progressed()

    def checkpoint_saved(self) -> None:
        """Record that the handler saved a checkpoint.

        A checkpoint counts as progress, and the worker renews a lease only if the work is progressing.
        """
        self._made_progress = True

    def may_have_changed(self, fencing_token: int) -> bool:
        """Return True if `fencing_token` may be outdated because this worker is renewing the lease.

        This includes a renewal that has just finished. A `StaleLease` error for the old token then does not
        mean that the lease is lost.
        """
        return fencing_token in (self._renewing_token, self.lease.fencing_token - 1)

    def seconds_until_progress(self) -> float | None:
        """Return the seconds until the next progress report may be sent, or None if none is pending.

        Progress is sent at most once per second.
        """
        if not self._has_progress:
            return None
        return max(0.0, PROGRESS_SECONDS - (self._runtime.elapsed_us() - self._progress_sent_us) / SECOND_US)

    async def stand_in(self, link: Link, *, is_excused: bool) -> LeaseStatus:
        """Send a heartbeat through the watchdog's `link`, if one is due.

        Set `is_excused` if other code keeps the handler from making progress.
        """
        is_ending = self.seconds_until_timeout < self.interval_seconds
        if (
            is_ending
            and is_excused
            and self.is_patient
            and not self._made_progress
            and self._excuses < EXCUSES_MAX
        ):
            self._made_progress, self._excuses = True, self._excuses + 1
        is_due = self._seconds_since_heartbeat >= min(self.interval_seconds, abs(self.seconds_left))
        return (await self.heartbeat(link))[0] if is_due else LeaseStatus.UNKNOWN

    async def heartbeat(self, link: Link | None = None) -> tuple[LeaseStatus, float]:
        """Send a heartbeat. Return the lease's status and the seconds until the next heartbeat is due.

        Heartbeats can extend a lease only up to a maximum duration. Near that limit, if the handler is still
        active, the heartbeat also asks for a new lease with a new fencing token.

        If the store does not respond before the lease expires, the status is `EXPIRED`.
        """
        progress, self._unsent_progress = self._unsent_progress, {}
        self._has_progress = False
        self._progress_sent_us = self._runtime.elapsed_us() if progress else self._progress_sent_us
        link, token, self._sent_us = link or self.link, self.lease.fencing_token, self._runtime.elapsed_us()
        renew = self._may_renew and (self._renewing_token == token or await self._needs_renewal(link))
        if not renew and self.seconds_until_timeout <= 0:
            return LeaseStatus.TIMED_OUT, RETRY_SECONDS
        if renew:
            self._renewing_token = token
        request = {"task_id": self.lease.task_id, "fencing_token": token, **progress}
        seconds = self.seconds_left + self._clock.uncertainty_seconds
        try:
            async with asyncio.timeout(
                max(HEARTBEAT_TIMEOUT_SECONDS_MIN, seconds, min(-seconds, END_SECONDS_MIN))
            ):
                try:
                    self._update(await link.heartbeats.call(request | {"renew": True} if renew else request))
                except _REJECTIONS as error:
                    # A program has the old token in its environment, so a lapse stops it.
                    may_continue = self.shows_life is None or isinstance(error, errors.ScopeDenied)
                    if not (may_continue and await self._recover(link, token, error)):
                        raise
        except (*TRANSIENT_ERRORS, TimeoutError):
            self._unsent_progress = progress | self._unsent_progress
            left = self.seconds_left
            status = LeaseStatus.UNKNOWN if left > 0 else LeaseStatus.EXPIRED
            return status, min(RETRY_SECONDS, self.interval_seconds, left if left > 0 else inf)
        except errors.TesseraError as error:
            if renew and isinstance(error, errors.InvalidRequest | errors.Forbidden):
                self._may_renew = False  # an older service, or a workspace task
                self._unsent_progress = progress | self._unsent_progress
                return await self.heartbeat(link)
            # invalid progress must not cost the lease
            if progress and isinstance(error, errors.InvalidRequest):
                log.warning("%s: the progress report was rejected: %s", self.lease.task_id, error.detail)
                return await self.heartbeat(link)
            return LeaseStatus.LOST, RETRY_SECONDS
        interval = max(
            0.0, min(self.interval_seconds - self._seconds_since_heartbeat, self.seconds_until_timeout)
        )
        return LeaseStatus.LIVE, min(interval, self.seconds_left / 2) if renew else interval

    async def _recover(self, link: Link, token: int, rejection: errors.TesseraError) -> bool:
        """Try to get a live lease after the store has rejected `token`. Return True if a retry may work."""
        renew, reclaim = partial(link.store.heartbeat, renew=True), partial(link.store.reclaim)
        for send, applies in ((renew, self._renewing_token == token), (reclaim, self.is_patient)):
            if applies and self.lease.fencing_token == token:
                with suppress(*_REJECTIONS, *UNKNOWN_OPERATION, errors.InvalidRequest, errors.Forbidden):
                    self._update(await send(self.lease.task_id, token))
                    return self.lease.fencing_token != token or isinstance(rejection, errors.StaleLease)
        if self._may_adopt and link.find_unreceived is not None:
            unreceived = await link.find_unreceived(link.store)
            if any(map(self._is_successor, unreceived)):
                raise errors.Unavailable("the task's new lease has not arrived yet", definite=True)
        if self.lease.fencing_token != token:
            return True
        self._is_over = True
        return False

    def adopt(self, lease: models.Lease) -> bool:
        """Continue under a newly claimed `lease` if it directly follows this one. Return True if it does.

        After a lease has expired, the worker's own claim can get the task before `reclaim` does. A second
        attempt would repeat the steps that this one has not recorded yet.
        """
        if not self._is_successor(lease):
            return False
        self._update(lease)
        return True

    @property
    def _may_adopt(self) -> bool:
        """True if a durable task is still running, although it may have missed too many heartbeats."""
        is_running = self.will_retry is not None and self.is_patient and not self._is_over
        return is_running and self.seconds_left <= 0 < self.seconds_until_timeout

    def _is_successor(self, lease: models.Lease) -> bool:
        """Return True if `lease` can replace this one, because the task was not run or edited in between."""
        own = self.lease
        return (
            (lease.task_id, lease.fencing_token) == (own.task_id, own.fencing_token + 1)
            and (lease.queue, lease.kind, lease.brief) == (own.queue, own.kind, own.brief)
            and self._may_adopt
        )

    def _update(self, lease: models.Lease) -> None:
        """Take the deadline from a response, and its fencing token if the lease was renewed or reclaimed."""
        if (lease.fencing_token, lease.expires_at) < (self.lease.fencing_token, self._expires_at):
            return  # a later response has overtaken this one
        self._deadline_us, self._expires_at = deadline_us(self._clock, lease), lease.expires_at
        if lease.fencing_token != self.lease.fencing_token:
            self._made_progress = False
            self.lease = structs.replace(
                self.lease,
                fencing_token=lease.fencing_token,
                failures=lease.failures,
                expires_at=lease.expires_at,
                hard_expires_at=lease.hard_expires_at,
            )
            if self.when_renewed is not None:
                self.when_renewed(self.lease)

    async def _needs_renewal(self, link: Link) -> bool:
        """Return True if the lease is near its maximum duration and the handler is still active.

        Activity means a progress report, a checkpoint or command output during the current lease. A silent
        handler may be hung, so it times out and the task is retried.
        """
        heartbeats = EARLY_RENEWAL_HEARTBEATS if self.will_retry and self._made_progress else 1
        if self.hard_seconds_left > heartbeats * self.lease.heartbeat_seconds:
            return False
        if (self.shows_life is not None and self.shows_life()) or self._made_progress:
            return True
        try:
            async with asyncio.timeout(min(QUERY_SECONDS, max(0.0, self.seconds_left / 2))):
                progress = (await link.store.handover(self.lease.task_id)).progress
        except (errors.TesseraError, TimeoutError):
            return False
        if (
            progress is None
            or progress.fencing_token != self.lease.fencing_token
            or progress.told_at == self._last_progress_at
        ):
            return False
        self._last_progress_at = progress.told_at
        return True

    def submit(
        self, ok: bool, output: Any, error: str | None, *, retry: bool = True
    ) -> Coroutine[Any, Any, models.Receipt]:
        """Submit the task's result and return the receipt.

        The idempotency key is built from the task id and fencing token, as it is by `tessera submit`.
        """
        return self._end_lease(partial(self._send_result, ok, output, error, retry))

    def _send_result(
        self, ok: bool, output: Any, error: str | None, retry: bool, token: int
    ) -> Awaitable[models.Receipt]:
        task_id = self.lease.task_id
        key = f"{task_id}:{token}"
        request = {"task_id": task_id, "fencing_token": token, "output": output, "idempotency_key": key}
        if ok:
            return self.link.results.call(request, self._slot)
        return self._send_failure(request | {"ok": False, "error": error}, retry)

    async def _send_failure(self, request: dict[str, Any], retry: bool) -> models.Receipt:
        """Submit a failed result.

        Unlike a success, a failure does not claim the next task in the same request. This gives the
        application a chance to stop the worker when it sees the failure.
        """
        if not retry:
            # Not in a batch: an older service rejects the field. The failure must be recorded all the same.
            with suppress(errors.InvalidRequest):
                return await self._store.submit(**request, retry=False)
        receipt: models.Receipt = await self.link.results.call(request)
        return receipt

    async def store_traceback(self, text: str) -> None:
        """Append a traceback to the attempt's transcript, unless the store is too slow or rejects it."""
        append = partial(self._store.append_transcript, self.lease.task_id)
        entry = {"kind": "output", "label": "traceback", "text": text}
        try:
            async with asyncio.timeout(QUERY_SECONDS):
                # The handler may have written entries. An empty append returns the number of the last one.
                end = await self.request(lambda token: append(token, 1, []))
                await self.request(lambda token: append(token, end.number + 1, [entry]))
        except (errors.TesseraError, TimeoutError) as error:
            log.debug("%s: could not store the traceback: %r", self.lease.task_id, error)

    async def load_child_outputs(self) -> None:
        """Fill in the outputs that were left out of `self.lease.children` because of their size."""
        complete = await self.request(lambda token: children.with_outputs(self._store, self.lease))
        self.lease = structs.replace(self.lease, children=complete)

    async def retry_at(self, receipt: models.Receipt) -> str | None:
        """Return the time (RFC 3339, UTC) at which a failed task will be retried.

        Return None if the task will be retried immediately or not at all. The time is only for display, so
        also return None if the query for it is slow or fails.
        """
        if receipt.state != "ready":
            return None
        try:
            async with asyncio.timeout(HEARTBEAT_TIMEOUT_SECONDS_MIN):
                task = await self._store.task(receipt.task_id)
        except (errors.TesseraError, TimeoutError):
            return None
        waits = task.not_before is not None and task.not_before > task.updated_at
        return task.not_before if waits else None

    async def split(self, specs: Any) -> list[str]:
        """End the lease by creating a child task for each dict in `specs`. Return the children's ids."""
        return await self._end_lease(partial(self._send_children, specs))

    async def _send_children(self, specs: Any, token: int) -> list[str]:
        try:
            return await self._store.fan_out(self.lease.task_id, token, specs)
        except errors.NotFound:  # a missing queue, which `split` also reports, or an older service
            if len(specs) > CHILDREN_PER_SPLIT_MAX:
                raise
            return await self._store.split(self.lease.task_id, token, specs)

    async def park(
        self, reason: str, resume_within: float | None, input_schema: Any, **meaning: Any
    ) -> models.TaskView:
        """End the lease and make the task wait for input. `meaning` is the question's purpose and subject."""
        return await self._end_lease(
            lambda token: self._store.park(
                self.lease.task_id, token, reason, resume_within, input_schema=input_schema, **meaning
            )
        )

    async def suspend(self, fields: Mapping[str, Any]) -> models.Waits:
        """End the lease until one of a durable task's waits is over."""
        send = partial(self._store.update_waits, self.lease.task_id, suspend=True, **fields)
        return await self._end_lease(send, is_result=False)

    async def release(self, options: Release) -> models.TaskView:
        """Release the task without counting a failure."""
        return await self._end_lease(
            lambda token: self._store.release(
                self.lease.task_id,
                token,
                options.delay_seconds,
                pause_seconds=options.pause_seconds,
                resource=options.resource,
            ),
            is_result=False,
        )

    async def was_handed_back(self) -> bool:
        """Return True if the handler ended the lease itself, for example by submitting a result.

        Releasing the task, or making it wait for input or for child tasks, also counts. Returns False if the
        store cannot be reached.
        """
        lease = self.lease
        try:
            async with asyncio.timeout(QUERY_SECONDS):
                tokens = {result.fencing_token for result in await self._store.results(lease.task_id)}
                task = await self._store.task(lease.task_id)
        except (errors.TesseraError, TimeoutError):
            return False
        # Releasing or waiting leaves no result. Assume that one of them happened if the lease is over
        # and the task has neither failed nor been cancelled.
        is_live = task.state == "leased" and task.fencing_token == lease.fencing_token
        self._was_cancelled = task.state == "cancelled"
        # An app's queue does not count a lapse as a failure.
        signs = (self.seconds_left <= 0, (task.last_error or "").startswith(LAPSED))
        has_lapsed = any(signs) if self.will_retry else all(signs)
        uncounted = not (self._was_cancelled or has_lapsed) and task.failures == lease.failures
        return lease.fencing_token in tokens or (uncounted and not is_live)

    def why_lost(self) -> str | None:
        """Return why the lease ended, if that is known. Call `was_handed_back` first."""
        if self._was_cancelled:
            return "the task was cancelled"
        if self.hard_seconds_left <= 0:
            return (
                "the lease reached the queue's `lease_seconds`; long tasks must report progress to renew it"
            )
        return None

    def limit_wait(self, seconds: float, *, results: bool) -> None:
        """Allow at most `seconds` for releasing the task, because the worker is shutting down.

        If `results` is true, the same limit applies to submitting a result. A result that is not submitted in
        time is lost.
        """
        self._release_seconds, self.is_patient = seconds, False
        if results:
            self._result_seconds = seconds
        if results or not self._is_submitting:
            self._end_by = min(self._end_by, asyncio.get_running_loop().time() + seconds)

    async def _end_lease(self, action: Callable[[int], Awaitable[T]], *, is_result: bool = True) -> T:
        """Run a request that ends the lease.

        While the store is unavailable, retry at least for as long as the lease may be valid. That is safe:
        the first request to take effect invalidates the fencing token, so a repeat changes nothing.
        """
        self._is_over = True
        self._is_submitting = is_result
        limit = self._result_seconds if is_result else self._release_seconds
        self._end_seconds = max(END_SECONDS_MIN, self.seconds_left) if limit is None else limit
        self._ending = task = asyncio.current_task()  # `asyncio.timeout` would cost every task much more
        assert task is not None
        self._end_by, self._checks = task.get_loop().time() + self._end_seconds, 0
        self.link.timer.schedule(self._check_delay, WARN_AFTER_SECONDS / CHECKS_BEFORE_WARNING)
        try:
            return await self.request(action)
        except (asyncio.CancelledError, TimeoutError) as error:
            if self._ending is None:
                task.uncancel()
            elif not isinstance(error, TimeoutError):
                raise
            hurried = (self._result_seconds if is_result else self._release_seconds) is not None
            end = "the worker stopped" if hurried else "the lease expired"
            raise errors.Unavailable(
                f"could not report the task's outcome: the store did not respond before {end}", definite=False
            ) from None
        finally:
            self.link.timer.cancel(self._check_delay)
            self._ending = None

    def _check_delay(self) -> None:
        """Cancel the pending submit, release or similar request if it has run out of time.

        A timer calls this periodically. It also warns once if the store is slow to accept a result.
        """
        assert self._ending is not None
        loop = asyncio.get_running_loop()
        self._checks += 1
        # An unreleased lease just expires, so no result is at risk.
        if self._checks == CHECKS_BEFORE_WARNING and self._is_submitting:
            loop.call_soon(self.link.on_submit_delayed, self.lease, self._end_seconds)
        if loop.time() >= self._end_by and (self.shows_life or not self.is_patient):
            self._ending.cancel()
            self._ending = None
        else:
            self.link.timer.schedule(self._check_delay, WARN_AFTER_SECONDS / CHECKS_BEFORE_WARNING)

    async def request(self, action: Callable[[int], Awaitable[T]]) -> T:
        """Call `action` with the lease's fencing token, retrying while the store is unavailable.

        The token changes when the worker renews or reclaims the lease. If `action` fails because of such a
        change, it is called again with the new token.
        """
        tried = 0
        while True:
            tried += 1
            token = self.lease.fencing_token
            try:
                try:
                    return await action(token)
                except _REJECTIONS as rejection:
                    if not await self._recover(self.link, token, rejection):
                        raise
                    continue
            except TRANSIENT_ERRORS as error:
                if (
                    tried >= TRIES_MIN
                    and self.seconds_left <= 0
                    and (getattr(error, "permanent", False) or not self.is_patient)
                ):
                    raise
                pause = error.retry_after or RETRY_SECONDS
            await asyncio.sleep(pause * self._runtime.uniform(0.5, 1.0))
