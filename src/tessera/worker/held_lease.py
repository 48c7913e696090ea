"""Keep a worker's lease alive with heartbeats, and send requests under it.

A *lease* is the right to work on a task until a deadline. Heartbeats extend it up to a maximum duration.
After that it must be *renewed*, which changes its *fencing token*, the number that every write presents.

Requests are retried while the store is unavailable, and a lease that has expired (*lapsed*) meanwhile is
reclaimed. So is one that expired in a *pause*, while the machine slept or the process was stopped.
`lease_state` decides, and this module acts.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from enum import Enum
from functools import partial
from typing import Any, Final, TypeVar, TypeVarTuple

from tessera import models
from tessera.client.retries import Intercepted, UploadRefused
from tessera.core import errors
from tessera.core.limits import SECOND_US
from tessera.library import Tessera
from tessera.worker import children, lease_state
from tessera.worker.batches import TRANSIENT_ERRORS
from tessera.worker.lease_state import Renewal, State
from tessera.worker.link import Link, deadline_us, margin_seconds
from tessera.worker.outcomes import Failed
from tessera.worker.reports import log

HEARTBEAT_TIMEOUT_SECONDS_MIN: Final = 0.5
RETRY_SECONDS: Final = 1.0  # between retries while the store is unavailable
LATE_HEARTBEAT_SECONDS_MAX: Final = 5.0  # timeout for a heartbeat after the lease may have expired
QUERY_SECONDS: Final = 2.0  # timeout for queries about the state of a lease
PAUSE_US_MIN: Final = SECOND_US  # the wall clock must gain this much on the worker's own to count as a pause
SLOW_REQUEST_US: Final = SECOND_US
_REJECTIONS: Final = (errors.StaleLease, errors.ScopeDenied)  # the second follows a change of the API key
_NOT_REPLACED: Final = (*_REJECTIONS, errors.NotFound, errors.InvalidRequest, errors.Forbidden)
Arguments = TypeVarTuple("Arguments")
T = TypeVar("T")


class LeaseStatus(Enum):
    """The state of a lease according to a heartbeat."""

    LIVE = "the lease is live"
    UNKNOWN = "the store is unavailable and the lease may still be live"
    LOST = "the store rejected the heartbeat"
    EXPIRED = "the store is unavailable and the lease has expired by the local clock"
    TIMED_OUT = "the lease is about to reach its maximum duration, and the handler shows no progress"


def is_verdict(error: errors.TesseraError) -> bool:
    """Return True if the store has rejected a request. Neither an outage nor an internal error counts."""
    return error.definite and not isinstance(error, TRANSIENT_ERRORS)


def is_verdict_or_oversize(error: errors.TesseraError) -> bool:
    """Return True if the store has rejected a request, or if only a smaller one may get through."""
    return error.is_large if isinstance(error, UploadRefused) else is_verdict(error)


def _is_no_outage(error: errors.TesseraError) -> bool:
    return is_verdict_or_oversize(error) or not isinstance(error, TRANSIENT_ERRORS)


class HeldLease:
    """A lease held by this worker.

    The store decides whether the lease is still valid. While the store is unavailable, the worker estimates
    the expiry with its own clock. At worst, the worker abandons the task too early, and the task is retried.
    """

    __slots__ = (
        "_lead_us",
        "_lock",
        "_now_us",
        "_on_progress",
        "_on_renewal",
        "_shows_life",
        "_state",
        "_will_retry",
        "has_slept",
        "link",
        "received_us",
    )

    def __init__(self, link: Link, lease: models.Lease, is_patient: bool = False) -> None:
        """Track a newly claimed lease. With `is_patient`, its requests outlast an outage of any length."""
        self.link: Final = link
        self.received_us: Final = link.runtime.elapsed_us()
        self._now_us = link.runtime.elapsed_us
        self._state = lease_state.claimed(
            lease, deadline_us(link.clock, lease), self.received_us, is_patient, link.survives_pauses
        )
        self._lead_us = link.runtime.now_us() - self.received_us
        self.has_slept = False
        self._lock = threading.RLock()  # handlers' threads and the watchdog also cause transitions
        self._on_progress: Callable[[], None] | None = None
        self._on_renewal: Callable[[models.Lease], object] | None = None
        self._shows_life: Callable[[], bool] | None = None
        self._will_retry: Callable[[BaseException, float], bool] | None = None

    @property
    def state(self) -> State:
        """The current state. Only `apply` changes it."""
        return self._state

    @property
    def lease(self) -> models.Lease:
        """The lease, with its current fencing token."""
        return self._state.lease

    @property
    def seconds_left(self) -> float:
        """The seconds for which the lease is certain to last. If negative, it may have expired."""
        return lease_state.seconds_left(self._state, self._now_us())

    @property
    def hard_seconds_left(self) -> float:
        """The seconds until the lease reaches its maximum duration."""
        return (self.link.clock.local_us(self.lease.hard_expires_at) - self._now_us()) / SECOND_US

    @property
    def lenient_now_us(self) -> int:
        """The time for decisions to give up: it lags by as much as the deadline's estimate can be early."""
        seconds = margin_seconds(self.lease) + self.link.clock.uncertainty_seconds
        return self._now_us() - int(seconds * SECOND_US)

    @property
    def interval_seconds(self) -> float:
        """The seconds between this worker's heartbeats."""
        return lease_state.interval_seconds(self._state)

    @property
    def has_retries(self) -> bool:
        """False if a timeout must be the task's final failure, whatever its queue allows."""
        return self._will_retry is None or self._will_retry(Failed(), self.lease.failures)

    @property
    def _seconds_until_timeout(self) -> float:
        seconds = lease_state.seconds_until_timeout(self._state, self._now_us())
        return seconds + self.link.clock.uncertainty_seconds

    @property
    def _seconds_since_heartbeat(self) -> float:
        return (self._now_us() - self._state.heartbeat_sent_us) / SECOND_US

    @property
    def _may_adopt(self) -> bool:
        return lease_state.may_adopt(self._state) and self._seconds_until_timeout > 0

    @property
    def _may_have_expired(self) -> bool:
        is_paused = self.has_slept or self._wall_lead_us() - self._lead_us >= PAUSE_US_MIN
        return is_paused or self.seconds_left <= 0

    def apply(self, transition: Callable[[State, *Arguments], State], *args: *Arguments) -> State:
        """Apply a transition of `lease_state`, and return the state before it. Safe in any thread."""
        with self._lock:
            before = self._state
            self._state = transition(before, *args)
        return before

    # What the attempt and its handler report

    def start(self, on_progress: Callable[[], None]) -> None:
        """Begin an attempt. `on_progress` is called whenever there is progress to send."""
        self._on_progress = on_progress

    def finish(self) -> None:
        """End the attempt."""
        self._on_progress = None
        self.apply(lease_state.given_up)

    def run_durably(self, will_retry: Callable[[BaseException, float], bool]) -> None:
        """Declare a durable task. `will_retry` receives an error and the number of earlier failures."""
        self._will_retry = will_retry
        self.apply(lease_state.with_policy, lease_state.DURABLE)

    def supervise(self, shows_life: Callable[[], bool]) -> None:
        """Declare a program. `shows_life` returns True if it was active since the last call."""
        self._shows_life = shows_life
        self.apply(lease_state.with_policy, lease_state.PROGRAM)

    def when_renewed(self, callback: Callable[[models.Lease], object]) -> None:
        """Call `callback` with the lease whenever its fencing token changes."""
        self._on_renewal = callback

    def amend(self, **fields: Any) -> None:
        """Update fields of the lease that describe its task."""
        self.apply(lease_state.amended, fields)

    def report_progress(self, progress: dict[str, Any]) -> None:
        """Add progress to the next heartbeat and send that heartbeat early."""
        self.apply(lease_state.reported, progress)
        if self._on_progress is not None:
            self._on_progress()

    def checkpoint_saved(self) -> None:
        """Record progress that the store already knows about, so that the lease can be renewed."""
        self.apply(lease_state.progressed)

    # Heartbeats

    async def stand_in(self, link: Link, *, is_excused: bool) -> LeaseStatus:
        """Send a heartbeat through the watchdog's `link`, if one is due.

        Set `is_excused` if other code keeps the handler from making progress.
        """
        if is_excused and self._seconds_until_timeout < self.interval_seconds:
            self.apply(lease_state.excused)
        is_due = self._seconds_since_heartbeat >= min(self.interval_seconds, abs(self.seconds_left))
        return (await self.heartbeat(link))[0] if is_due else LeaseStatus.UNKNOWN

    async def heartbeat(self, link: Link | None = None) -> tuple[LeaseStatus, float]:
        """Send a heartbeat. Return the lease's status and the seconds until the next heartbeat is due.

        Heartbeats can extend a lease only up to a maximum duration. Near that limit, if the handler is still
        active, the heartbeat also asks for a new lease with a new fencing token.

        If the store does not respond before the lease expires, the status is `EXPIRED`.
        """
        link = link or self.link
        if link.excuses_pauses:
            try:
                async with asyncio.timeout(LATE_HEARTBEAT_SECONDS_MAX):
                    await self.resume_after_pause(link)
            except (errors.TesseraError, TimeoutError):
                return self._estimated_status()
        # `apply` returns the state before the transition, which still has the unsent progress.
        progress = self.apply(lease_state.heartbeat_sent, self._now_us()).unsent_progress
        token = self.lease.fencing_token
        renew = await self._needs_renewal(link)
        if renew:
            self.apply(lease_state.renewal_sent, token)
        elif self._seconds_until_timeout <= 0:
            return LeaseStatus.TIMED_OUT, RETRY_SECONDS
        try:
            await self._extend(link, token, {**progress, "renew": True} if renew else progress)
        except (errors.TesseraError, TimeoutError) as error:
            if isinstance(error, TimeoutError) or not is_verdict(error):
                self.apply(lease_state.heartbeat_failed, progress)
                return self._estimated_status()
            if progress and isinstance(error, errors.InvalidRequest):  # this must not cost the lease
                log.warning("%s: the progress report was rejected: %s", self.lease.task_id, error.detail)
            elif renew and isinstance(error, errors.InvalidRequest | errors.Forbidden):
                self.apply(lease_state.renewal_refused)
                self.apply(lease_state.heartbeat_failed, progress)
            else:
                return LeaseStatus.LOST, RETRY_SECONDS
            return await self.heartbeat(link)
        until_due = self.interval_seconds - self._seconds_since_heartbeat
        pause = max(0.0, min(until_due, self._seconds_until_timeout))
        return LeaseStatus.LIVE, min(pause, self.seconds_left / 2) if renew else pause

    async def request_renewal(self) -> bool:
        """Have the lease renewed now, even if its program is silent. Return True if that has been active."""
        lease = self.lease
        is_active = await self._is_active(self.link, self.hard_seconds_left / 2)
        token = lease.fencing_token
        with suppress(errors.TesseraError, TimeoutError):
            async with asyncio.timeout(min(QUERY_SECONDS, max(0.0, self.hard_seconds_left / 3))):
                token = (await self.link.store.task(lease.task_id)).fencing_token
        if token != lease.fencing_token or self.may_have_changed(token):
            return True  # the program, or a heartbeat that has found it active, has renewed the lease
        self.report_progress({})
        return is_active

    async def resume_after_pause(self, link: Link) -> None:
        """Get the lease back without a failure, if the machine has slept or the process was stopped."""
        lead_us = self._wall_lead_us()
        if lead_us - self._lead_us < PAUSE_US_MIN:
            return
        sent_us = self._now_us()
        link.clock.observe(sent_us, (await link.store.health()).time, self._now_us())
        token = self.lease.fencing_token
        await self._replace(token, partial(link.store.reclaim, after_pause=True))
        self._lead_us = lead_us
        self.has_slept = True

    def follows_pause(self) -> None:
        """Note that the lease may have been granted before a pause that has just ended."""
        self._lead_us -= PAUSE_US_MIN * 2

    def _wall_lead_us(self) -> int:
        """Return by how much the wall clock is ahead of the worker's own, which stops in a pause."""
        return self.link.runtime.now_us() - self._now_us()

    async def _extend(self, link: Link, token: int, fields: Mapping[str, Any]) -> None:
        """Send one heartbeat. If the store rejects the token, try to recover the lease."""
        request = {"task_id": self.lease.task_id, "fencing_token": token, **fields}
        left = self.seconds_left + link.clock.uncertainty_seconds
        seconds = left if left > 0 else min(-left, LATE_HEARTBEAT_SECONDS_MAX)
        async with asyncio.timeout(max(HEARTBEAT_TIMEOUT_SECONDS_MIN, seconds)):
            try:
                self._confirm(await link.heartbeats.call(request))
            except _REJECTIONS as error:
                if link.excuses_pauses:  # the pause may have begun during this request
                    await self.resume_after_pause(link)
                if not await self._recover(link, token, error):
                    raise

    def _estimated_status(self) -> tuple[LeaseStatus, float]:
        """Return the status and the next pause by the local clock, because the store did not respond."""
        pause = min(RETRY_SECONDS, self.interval_seconds)
        left = self.seconds_left
        return (LeaseStatus.UNKNOWN, min(pause, left)) if left > 0 else (LeaseStatus.EXPIRED, pause)

    async def _needs_renewal(self, link: Link) -> bool:
        renewal = lease_state.renewal(self._state, self._now_us(), self.hard_seconds_left)
        if renewal is Renewal.NO:
            return False
        if renewal is Renewal.IF_ACTIVE:
            return await self._is_active(link, self.seconds_left)
        if self._shows_life is not None:
            self._shows_life()  # so that its next call reports only activity after this renewal
        return True

    async def _is_active(self, link: Link, seconds_left: float) -> bool:
        """Return True if the work shows life, or has reported progress, as with `tessera heartbeat`."""
        if self._shows_life is not None and self._shows_life():
            return True
        try:
            async with asyncio.timeout(min(QUERY_SECONDS, max(0.0, seconds_left / 2))):
                progress = (await link.store.handover(self.lease.task_id)).progress
        except (errors.TesseraError, TimeoutError):
            return False
        if progress is None or progress.fencing_token != self.lease.fencing_token:
            return False
        before = self.apply(lease_state.reported_outside, progress.told_at)
        return progress.told_at != before.outside_progress_at

    # Changes of the fencing token

    def may_have_changed(self, fencing_token: int) -> bool:
        """Return True if `fencing_token` may be outdated because this worker is renewing the lease.

        This includes a renewal that has just finished. A `StaleLease` error for the old token then does not
        mean that the lease is lost.
        """
        return fencing_token in (self._state.renewing_token, self.lease.fencing_token - 1)

    def adopt(self, lease: models.Lease) -> bool:
        """Continue under a newly claimed `lease` if it directly follows this one. Return True if it does.

        After a lease has expired, the worker's own claim can get the task before `reclaim` does. A second
        attempt would repeat the work of this one.
        """
        if not (lease_state.is_successor(self._state, lease) and self._may_adopt):
            return False
        self._confirm(lease)
        return True

    def reclaim(self, store: Tessera) -> bool:
        """Get a lapsed lease back, from a handler's thread. Return True if the worker now holds the task."""
        lease = self.lease
        if not (self._state.survives_pauses and self._state.is_patient):
            return False
        try:
            self._confirm(store.reclaim(lease.task_id, lease.fencing_token))
        except TRANSIENT_ERRORS:
            raise
        except _NOT_REPLACED:
            return False
        return True

    def _confirm(self, lease: models.Lease) -> None:
        before = self.apply(lease_state.confirmed, lease, deadline_us(self.link.clock, lease), self._now_us())
        if self._on_renewal is not None and lease.fencing_token > before.lease.fencing_token:
            self._on_renewal(self.lease)

    async def _recover(self, link: Link, token: int, rejection: errors.TesseraError) -> bool:
        """Try to get a live lease after the store has rejected `token`. Return True if a retry may work."""
        renew = partial(link.store.heartbeat, renew=True)
        is_renewed = self._state.renewing_token == token and await self._replace(token, renew)
        if is_renewed or (self._state.is_patient and await self._replace(token, link.store.reclaim)):
            return self.lease.fencing_token != token or isinstance(rejection, errors.StaleLease)
        if self._may_adopt and self._may_have_expired and link.find_unreceived is not None:
            unreceived = await link.find_unreceived(link.store)
            if self._may_adopt and any(lease_state.is_successor(self._state, lease) for lease in unreceived):
                raise errors.Unavailable("the task's new lease has not arrived yet", definite=True)
        if self.lease.fencing_token != token:
            return True
        self.apply(lease_state.rejected)
        return False

    async def _replace(self, token: int, send: Callable[[str, int], Awaitable[models.Lease]]) -> bool:
        """Ask for the lease that follows `token`, unless it has arrived. Return True if this obtains it."""
        if self.lease.fencing_token != token:
            return False
        try:
            self._confirm(await send(self.lease.task_id, token))
        except TRANSIENT_ERRORS:
            raise
        except _NOT_REPLACED:
            return False
        return True

    # Requests under the lease

    async def load_child_outputs(self) -> None:
        """Fill in the outputs that were left out of `self.lease.children` because of their size."""
        complete = await self.request(lambda token: children.with_outputs(self.link.store, self.lease))
        self.amend(children=complete)

    @contextmanager
    def delivering(self) -> Iterator[None]:
        """Context manager for sending a finished step, during which the lease is renewed if necessary."""
        started_us = self._now_us()
        self.apply(lease_state.delivery_started, started_us)
        try:
            yield
        finally:
            self.apply(lease_state.delivery_ended, started_us)

    async def request(
        self,
        action: Callable[[int], Awaitable[T]],
        is_final: Callable[[errors.TesseraError], bool] = _is_no_outage,
    ) -> T:
        """Call `action` with the lease's fencing token, and retry the errors that are not final.

        The token changes when the worker renews or reclaims the lease. If `action` fails because of such a
        change, it is called again with the new token.
        """
        tried = 0
        takes_turns = False
        last_warning = ""
        while True:
            tried += 1
            token = self._state.lease.fencing_token
            sent_us = self._now_us()
            try:
                try:
                    if self.link.excuses_pauses:
                        await self.resume_after_pause(self.link)
                        token = self.lease.fencing_token
                    if not takes_turns:
                        return await action(token)
                    async with self.link.upload_turn:
                        token = self.lease.fencing_token
                        return await action(token)
                except _REJECTIONS as rejection:
                    if self.link.excuses_pauses:  # the pause may have begun during the request
                        await self.resume_after_pause(self.link)
                    was_slow = self._now_us() - sent_us > SLOW_REQUEST_US
                    takes_turns = was_slow and (self._state.renewing_token or 0) >= token
                    if not await self._recover(self.link, token, rejection):
                        raise
                    continue
            except errors.TesseraError as error:
                if is_final(error):
                    raise
                self._check_retry(error, tried)
                if _needs_operator(error) and error.detail != last_warning:
                    last_warning = error.detail
                    log.warning("%s: retrying a request: %s", self.lease.task_id, error.detail)
                pause = error.retry_after or RETRY_SECONDS
            await asyncio.sleep(pause * self.link.runtime.uniform(0.5, 1.0))

    def _check_retry(self, error: errors.TesseraError, tried: int) -> None:
        """Raise an error if a request that failed with `error` should not be sent again."""
        is_permanent = getattr(error, "permanent", False) or not isinstance(error, TRANSIENT_ERRORS)
        if lease_state.may_retry(self._state, self.lenient_now_us, tried, is_permanent=is_permanent):
            return
        if isinstance(error, UploadRefused):  # the caller would take an `InvalidRequest` for a verdict
            raise errors.Unavailable(error.detail) from error
        raise error


def _needs_operator(error: errors.TesseraError) -> bool:
    """Return True if `error` may affect only some requests, so that no failing claim reports it."""
    return isinstance(error, Intercepted) or not isinstance(error, TRANSIENT_ERRORS)
