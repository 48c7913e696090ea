"""A lease from its holder's side: keep it, hand it in, give it back, and tell how it was lost."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from enum import Enum
from typing import Any, Final, TypeVar

from msgspec import structs

from tessera import models
from tessera.client import AsyncTessera
from tessera.core import errors
from tessera.core.clock_and_chance import Runtime
from tessera.core.limits import SECOND_US
from tessera.worker.lease_clock import StoreClock, deadline_us
from tessera.worker.outcomes import Release

BEAT_SECONDS_MIN: Final = 0.2
BEAT_TIMEOUT_SECONDS_MIN: Final = 0.5
RETRY_SECONDS: Final = 1.0  # while the store cannot answer
TRIES_MIN: Final = 5
LAST_SECONDS: Final = 5.0  # for what is said once the lease may be over, should the store not answer
ASK_SECONDS: Final = 2.0  # for looking how a lease has ended
SILENCE_SECONDS: Final = 1.0  # before somebody is told that the store does not take a result
TELL_SECONDS: Final = 1.0  # at least, between two heartbeats that tell of progress
NO_ANSWER: Final = (errors.Unavailable, errors.RateLimited)
Answer = TypeVar("Answer")
log = logging.getLogger("tessera.worker")


class Kept(Enum):
    """What a heartbeat has shown."""

    YES = "the lease lives"
    UNKNOWN = "the store cannot answer, and the lease may live"
    NO = "the lease is not ours any more"
    OVER = "the store cannot answer, and by our own clock the lease is over"


class Holding:
    """One lease. Whether it lives is for the store to say. Only while the store cannot answer does the holder
    look at a clock of its own, and what it then takes for lost too early costs a retry, no more.
    """

    def __init__(
        self,
        store: AsyncTessera,
        lease: models.Lease,
        runtime: Runtime,
        clock: StoreClock,
        tell_waiting: Callable[[float], None] = lambda seconds: None,
    ) -> None:
        """`tell_waiting` is called when the store does not take a result at once, with the seconds for which
        it is asked again.
        """
        self.lease = lease
        self._tell_waiting = tell_waiting
        self._store = store
        self._runtime = runtime
        self._clock = clock
        self._deadline_us = deadline_us(clock, lease)
        self._insisting: asyncio.Timeout | None = None
        self._insists_on_result = False
        self._give_back_seconds: float | None = None
        self._result_seconds: float | None = None
        self._untold: dict[str, Any] = {}  # of the work's progress, for the next heartbeat
        self._has_news = asyncio.Event()
        self._told_us = 0
        self.when_renewed: Callable[[models.Lease], None] = lambda lease: None
        self.shows_life: Callable[[], bool] = lambda: False  # whether the work has, since it was asked last
        self._told_here = False  # by this process, of the work under the present lease
        self._told_at: str | None = None  # when the work had told of progress as its lease was renewed
        self._may_renew = True
        self._asked_under: int | None = None  # the token under which a new lease was asked for

    @property
    def seconds_left(self) -> float:
        """How long the lease surely lives if no more heartbeat gets through; negative once it may be over."""
        return (self._deadline_us - self._runtime.elapsed_us()) / SECOND_US

    @property
    def beat_seconds(self) -> float:
        """The time between two heartbeats: twice as often as the queue expects."""
        return max(BEAT_SECONDS_MIN, self.lease.heartbeat_seconds / 2)

    def tell(self, progress: dict[str, Any]) -> None:
        """Let the next heartbeat say how far the work is, and let it come soon."""
        self._untold |= progress
        self._told_here = True
        self._has_news.set()

    def saved(self) -> None:
        """The work has saved a checkpoint by itself: it goes on."""
        self._told_here = True

    def may_have_changed(self, fencing_token: int) -> bool:
        """Whether a token may be out of date only because the worker has asked for a new lease."""
        return fencing_token in (self._asked_under, self.lease.fencing_token - 1)

    async def rest(self, seconds: float) -> None:
        """Let time pass until the next heartbeat is due, or there is something to tell: once a second at
        most.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._has_news.wait()
                since = (self._runtime.elapsed_us() - self._told_us) / SECOND_US
                await asyncio.sleep(max(0.0, TELL_SECONDS - since))

    async def keep(self) -> tuple[Kept, float]:
        """Send a heartbeat. Also tells in how many seconds the next one is due. Where answers are slow, this
        one's is waited for until the lease is surely over. Work that goes on when the queue's longest lease
        ends gets a new lease.
        """
        told, self._untold = self._untold, {}
        self._has_news.clear()
        self._told_us = self._runtime.elapsed_us() if told else self._told_us
        token = self.lease.fencing_token
        renew = self._may_renew and (self._asked_under == token or await self._needs_renewal())
        if renew:
            self._asked_under = token
        beat = self._store.heartbeat(self.lease.task_id, token, **told, renew=renew)
        seconds = self.seconds_left + self._clock.doubt_seconds
        try:
            async with asyncio.timeout(max(BEAT_TIMEOUT_SECONDS_MIN, seconds)):
                lease = await beat
        except (*NO_ANSWER, TimeoutError):
            self._untold = told | self._untold
            left = self.seconds_left
            return (Kept.UNKNOWN if left > 0 else Kept.OVER), min(
                RETRY_SECONDS, self.beat_seconds, max(0, left)
            )
        except errors.TesseraError as refusal:
            if renew and isinstance(refusal, errors.InvalidRequest | errors.Forbidden):
                self._may_renew = False  # an earlier version's service, or a workspace's task
                self._untold = told | self._untold
                return await self.keep()
            if told and isinstance(refusal, errors.InvalidRequest):  # what was told may not cost the lease
                log.warning("%s: the progress was refused: %s", self.lease.task_id, refusal.detail)
                return await self.keep()
            return Kept.NO, RETRY_SECONDS
        self._take(lease)
        return Kept.YES, min(self.beat_seconds, self.seconds_left / 2) if renew else self.beat_seconds

    def _take(self, lease: models.Lease) -> None:
        """Go on under a lease as a heartbeat's answer has it."""
        self._deadline_us = deadline_us(self._clock, lease)
        if lease.fencing_token != self.lease.fencing_token:
            self._told_here = False
            self.lease = structs.replace(
                self.lease,
                fencing_token=lease.fencing_token,
                expires_at=lease.expires_at,
                hard_expires_at=lease.hard_expires_at,
            )
            self.when_renewed(self.lease)

    async def _needs_renewal(self) -> bool:
        """Whether the lease is about to end for good though the work goes on. Work that has told nothing
        under its lease may hang: its lease ends, and the task is tried again.
        """
        hard_left_us = self._clock.here_us(self.lease.hard_expires_at) - self._runtime.elapsed_us()
        if hard_left_us > self.lease.heartbeat_seconds * SECOND_US:
            return False
        if self.shows_life() or self._told_here:
            return True
        try:
            async with asyncio.timeout(min(ASK_SECONDS, max(0.0, self.seconds_left / 2))):
                told = (await self._store.handover(self.lease.task_id)).progress
        except (errors.TesseraError, TimeoutError):
            return False
        if told is None or told.fencing_token != self.lease.fencing_token or told.told_at == self._told_at:
            return False
        self._told_at = told.told_at
        return True

    async def hand_in(self, ok: bool, output: Any, error: str | None) -> models.Receipt:
        """Submit. The key makes the same submit again harmless, from here or from somebody's shell."""
        task_id = self.lease.task_id
        return await self._insist(
            lambda token: self._store.submit(task_id, token, output, f"{task_id}:{token}", ok=ok, error=error)
        )

    async def tried_again_at(self, receipt: models.Receipt) -> str | None:
        """When a failed task may be claimed again (RFC 3339, UTC). None if that is now or never, and if the
        store does not say at once: it is only told to people.
        """
        if receipt.state != "ready":
            return None
        try:
            async with asyncio.timeout(BEAT_TIMEOUT_SECONDS_MIN):
                task = await self._store.task(receipt.task_id)
        except (errors.TesseraError, TimeoutError):
            return None
        waits = task.not_before is not None and task.not_before > task.updated_at
        return task.not_before if waits else None

    async def split(self, children: Any) -> list[str]:
        """Turn the task into children."""
        return await self._insist(lambda token: self._store.split(self.lease.task_id, token, children))

    async def park(self, reason: str, resume_within: float | None, input_schema: Any) -> models.TaskView:
        """Let the task wait for input."""
        return await self._insist(
            lambda token: self._store.park(
                self.lease.task_id, token, reason, resume_within, input_schema=input_schema
            )
        )

    async def give_back(self, how: Release) -> models.TaskView:
        """Release: the task is ready again, and no failure is counted."""
        return await self._insist(
            lambda token: self._store.release(
                self.lease.task_id,
                token,
                how.delay_seconds,
                pause_seconds=how.pause_seconds,
                resource=how.resource,
            ),
            is_result=False,
        )

    async def was_handed_back(self) -> bool:
        """Whether a lease that is gone ended by its holder's own word: a submit under its token, a split, a
        park or a release. A lapse counts a failure and a cancel shows in the state; those do neither. A lease
        that stands has not ended at all: what its holder last said was refused.
        """
        lease = self.lease
        try:
            async with asyncio.timeout(ASK_SECONDS):
                tokens = {result.fencing_token for result in await self._store.results(lease.task_id)}
                task = await self._store.task(lease.task_id)
        except (errors.TesseraError, TimeoutError):
            return False
        stands = task.state == "leased" and task.fencing_token == lease.fencing_token
        uncounted = task.state != "cancelled" and task.failures == lease.failures
        return lease.fencing_token in tokens or (uncounted and not stands)

    def hurry(self, seconds: float, *, results: bool) -> None:
        """From now on the store has this long to take the lease back: the worker has to end. With `results`
        it has no longer for a result either, which is then lost.
        """
        self._give_back_seconds = seconds
        if results:
            self._result_seconds = seconds
        if self._insisting is not None and (results or not self._insists_on_result):
            until = asyncio.get_running_loop().time() + seconds
            self._insisting.reschedule(min(until, self._insisting.when() or until))

    async def _insist(self, act: Callable[[int], Awaitable[Answer]], *, is_result: bool = True) -> Answer:
        """Ask again while the store cannot answer and the lease may live. Each of these verbs may safely be
        asked twice: the token lets one of them through.
        """
        self._insists_on_result = is_result
        hurry = self._result_seconds if is_result else self._give_back_seconds
        seconds = max(LAST_SECONDS, self.seconds_left) if hurry is None else hurry
        silence = asyncio.get_running_loop().call_later(SILENCE_SECONDS, self._tell_waiting, seconds)
        if not is_result:  # without an answer the lease lapses by itself, and nothing is lost
            silence.cancel()
        try:
            async with asyncio.timeout(seconds) as self._insisting:
                return await self._again_and_again(act)
        except TimeoutError:
            hurried = (self._result_seconds if is_result else self._give_back_seconds) is not None
            end = "the worker had to end" if hurried else "the lease's end"
            raise errors.Unavailable(f"the store did not answer before {end}", definite=False) from None
        finally:
            silence.cancel()
            self._insisting = None

    async def _again_and_again(self, act: Callable[[int], Awaitable[Answer]]) -> Answer:
        tried = 0
        while True:
            tried += 1
            try:
                return await self._under_token(act)
            except NO_ANSWER as trouble:
                if tried >= TRIES_MIN and self.seconds_left <= 0:
                    raise
                pause = trouble.retry_after or RETRY_SECONDS
            await asyncio.sleep(pause * self._runtime.uniform(0.5, 1.0))

    async def _under_token(self, act: Callable[[int], Awaitable[Answer]]) -> Answer:
        """Act under the lease's token. If a new lease was asked for whose answer has not come, the store may
        know it already: asking again tells its token.
        """
        token = self.lease.fencing_token
        try:
            return await act(token)
        except errors.StaleLease:
            if self._asked_under != token:
                raise
            self._take(await self._store.heartbeat(self.lease.task_id, token, renew=True))
            return await act(self.lease.fencing_token)
