"""The worker's main loop: claim tasks while there is spare concurrency, and run a handler for each.

A claim returns a *lease*, the right to work on a task until a deadline. A *slot* is the capacity to run one
task. A *pause* is a time in which the machine slept or the process was stopped.

To follow one task:

1. `_dispatch` waits for a free slot (`slots.py`), and `_next` claims tasks for it.
2. `_process` starts an attempt for each lease. `attempt.py` calls the handler, while `held_lease.py` sends
   heartbeats.
3. `lease_ending.py` submits the outcome, in a batch with others (`batches.py`).
4. That request also claims the slot's next task (`_refill`), which continues at 2.

Why: docs/decisions/clients-and-workers.md#the-worker-is-an-event-loop
"""

from __future__ import annotations

import asyncio
import contextvars
import sys
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext, suppress
from functools import cache, partial
from importlib import import_module
from typing import Any, Final, TypeVar, cast

from msgspec import Struct

from tessera.client import AsyncTessera
from tessera.client.retries import ServiceTooOld
from tessera.core import running_labels
from tessera.core.errors import TesseraError
from tessera.core.limits import (
    ANNOUNCE_SECONDS,
    CLAIMS_PER_BATCH_MAX,
    KEY_REMINDER_SECONDS,
    RECLAIM_SECONDS_MAX,
    SECOND_US,
)
from tessera.core.runtime import Runtime
from tessera.core.trace_context import carrying, current
from tessera.library import Tessera
from tessera.queue.models import Announced, Empty, Lease, Leases
from tessera.worker.activity import has_too_many_threads
from tessera.worker.attempt import Attempt, Handler, is_async
from tessera.worker.batches import TRANSIENT_ERRORS, HeartbeatBatcher, Refill, ResultBatcher
from tessera.worker.held_lease import HeldLease
from tessera.worker.idle import BudgetNotices, Draining, IdleLine
from tessera.worker.link import Link, SharedTimer, StoreClock
from tessera.worker.reports import Listener, Log, Report, log
from tessera.worker.slots import Slot, Slots
from tessera.worker.store_access import (
    LoopTransport,
    OwnLoopTransport,
    splits_batches,
    task_ready,
    watch_arrivals,
)
from tessera.worker.watchdog import ClaimDelay, ReclaimingTransport, Watchdog

RETRY_SECONDS: Final = 1.0  # after a failed claim whose error has no `retry_after`
LAST_CLAIM_SECONDS: Final = 1.0  # time allowed for a non-waiting claim to finish during shutdown
ORPHAN_SECONDS: Final = 4.0  # time allowed for releasing a lease that a cancelled claim obtained
ANY: Final = "*"
RESUME_SECONDS: Final = 2  # within which the machine's workers get their commands' leases back after a pause
T = TypeVar("T")
MayClaim = Callable[[], Awaitable[float | list[str]]]  # seconds to wait, or the queues to claim from
# For the metrics of this process:
active_runs: set[WorkerRun] = set()
observers: list[Callable[[Report], None]] = []


class AppSettings(Struct, frozen=True):
    """What the worker of a Python app reports to the store."""

    max_attempts: Mapping[str, int]  # of the task functions that have their own
    versions: list[str]  # of the limits, budgets and schedules that must be kept while it runs
    check: Callable[[], None]  # blocks while it compares those with the store


class Settings(Struct, frozen=True):
    """A worker's settings: what to claim, how long to wait, and when to exit."""

    queues: list[str]
    name: str
    effect_classes: list[str] | None
    wait_seconds: float
    poll_seconds: float
    grace_seconds: float
    addresses: tuple[str, ...] = ()
    only_addressed: tuple[str, ...] = ()  # the queues in which it takes only the tasks for its addresses
    once: bool = False  # exit after one task
    drain: bool = False  # exit when the queues are empty
    claim_once: bool = False  # claim once without waiting, process the task if there is one, and exit
    on_stuck: Callable[[str], None] | None = None  # gets the reason, in the watchdog's thread
    survives_pauses: bool = False  # leases are reclaimed after the machine has slept; see `watchdog.py`
    # For commands: seconds to wait before a claim. Their leases are also reclaimed after a pause.
    pause_seconds: Callable[[], float] | None = None
    runner: str | None = None  # what it reports in its claims
    app: AppSettings | None = None
    handover: bool = False  # each lease includes its task's instructions, notes, questions and checkpoint
    on_arrival: Callable[[], object] | None = None  # if set, a new task ends a pause despite `may_claim`


class WorkerRun:
    """One run of a worker on one event loop. An unexpected error stops the run and is re-raised.

    The worker has a fixed number of slots, each of which runs one task at a time. The request that submits a
    result usually also claims the slot's next task. One claim loop (the dispatcher) fills any slots that are
    left free.

    With a `may_claim` callback, each slot has its own claim loop instead, and awaits the callback before each
    claim.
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
        self._is_async = cache(lambda kind: is_async(handlers[kind]))
        self._kinds = None if ANY in handlers else sorted(handlers)
        self._refill_fields: dict[str, object] = {
            "queues": settings.queues,
            "worker": settings.name,
            "kinds": self._kinds,
            "effect_classes": settings.effect_classes,
            **({"addresses": settings.addresses} if settings.addresses else {}),
            **({"only_addressed": settings.only_addressed} if settings.only_addressed else {}),
            **({"runner": settings.runner} if settings.runner else {}),
            **({"max_attempts": settings.app.max_attempts} if settings.app else {}),
            **({"handover": True} if settings.handover else {}),
        }
        self._listener = listener
        self._runtime = runtime
        self._clock = StoreClock()
        is_command = settings.pause_seconds is not None
        self._budget_notices = BudgetNotices(async_store, is_enabled=settings.drain or is_command)
        self._claim_delay = ClaimDelay(
            runtime, RECLAIM_SECONDS_MAX if settings.survives_pauses else RESUME_SECONDS
        )
        self._unanswered_since_us: dict[str, int] = {}  # by the claim's idempotency key
        self._stopping = asyncio.Event()  # set when no more tasks may be claimed
        self._attempts: dict[Attempt, None] = {}  # ordered, so that a simulation repeats exactly
        self._last_report: Report | None = None
        self._dispatched: list[Slots] = []  # each dispatcher's slots
        self._vacated: list[Slot] = []  # waiting for `_claim_beside_poll`
        self._tasks: set[asyncio.Task[None]] = set()
        self._all_done = asyncio.Event()
        self._error: BaseException | None = None
        self._variables = contextvars.copy_context()  # no attempt inherits another's context variables
        runs_programs = bool(settings.runner) and settings.app is None
        kinds = self._kinds if settings.app else None  # plain handlers often share a queue with scripts
        self._draining = Draining(async_store, settings.queues, settings.addresses, runs_programs, kinds)
        self._versions = settings.app.versions if settings.app and not settings.claim_once else []
        self._is_single = settings.once or settings.claim_once
        self._loop = asyncio.get_running_loop()
        self._timer = SharedTimer()
        self._next_key_warning_us = 0
        self._announcing: asyncio.Task[None] | None = None
        self._watching: asyncio.Task[None] | None = None
        self._idle_line: IdleLine | None = None
        on_delay = getattr(listener, "cannot_hand_in", Log().cannot_hand_in)  # optional in a listener
        results = ResultBatcher(async_store, self._refill)
        heartbeats = HeartbeatBatcher(async_store)
        self._link = Link(
            async_store,
            results,
            heartbeats,
            runtime,
            self._clock,
            self._timer,
            on_delay,
            find_unreceived=self._find_unreceived,
            survives_pauses=settings.survives_pauses,
            excuses_pauses=settings.pause_seconds is not None,
        )
        self.watchdog = Watchdog(store, self._link, self._attempts, self._leases_under, settings.on_stuck)
        self.problem = self.watchdog.problem

    async def work(self, slots: int) -> Report | None:
        """Process up to `slots` tasks at a time, until the run ends. Return the last attempt's report."""
        if self._is_single:
            sizes = [1]
        elif self._may_claim is None:
            sizes = [slots]  # one dispatcher claims for all slots
        else:
            sizes = [1] * slots
        self._dispatched = [Slots(size, may_lend=sum(sizes) > 1) for size in sizes]
        if splits_batches(self._async_store, slots):
            self._link.results.entries_max = min(self._link.results.entries_max, (slots + 1) // 2)
        if isinstance(self._async_store.door, OwnLoopTransport):  # this loop does the store's work too
            self._link.results.in_flight_max = 1
        self._spawn(self._begin())
        with self.watchdog.watching(), closing(self._timer):
            try:
                await self._until_done()
            except asyncio.CancelledError:
                self.stop(at_once=True)
                await self._until_done()
                raise
            finally:
                for task in filter(None, (self._announcing, self._watching)):
                    task.cancel()
                    await asyncio.wait([task])
                await self._withdraw_versions()
                await self._link.background.finish(self._settings.grace_seconds)
        if self._error is not None:
            raise self._error
        return self._last_report

    @property
    def running(self) -> int:
        """The number of tasks that are running."""
        return len(self._attempts)

    def finish(self) -> None:
        """Stop claiming and let running handlers finish."""
        self._stopping.set()
        for slots in self._dispatched:
            slots.changed.set()

    def stop(self, at_once: bool = False) -> None:
        """Stop claiming tasks, and ask the running handlers to stop.

        Unfinished tasks are released after the grace period, or immediately if `at_once` is set.
        """
        self.finish()
        for attempt in self._attempts:
            attempt.stop()
        if at_once:
            self._give_up(at_once)
        else:
            self._loop.call_later(self._settings.grace_seconds, self._give_up, at_once)

    def _give_up(self, at_once: bool) -> None:
        self._link.background.hurry()
        for attempt in self._attempts:
            attempt.give_up(at_once)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        # Only handlers need the task factory.
        task = asyncio.Task(work, loop=self._loop, context=self._variables.copy())
        self._tasks.add(task)
        task.add_done_callback(self._reap)

    def _reap(self, task: asyncio.Task[None]) -> None:
        """Forget a finished asyncio task. Its exception stops the whole run."""
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None and self._error is None:
            self._error = error
            self.stop()
        if not self._tasks:
            self._all_done.set()

    def _retire(self) -> None:
        """Forget the calling asyncio task, which is about to return. This spares the loop a callback."""
        if len(self._tasks) > 1 and (task := asyncio.current_task(self._loop)):
            task.remove_done_callback(self._reap)
            self._tasks.discard(task)

    async def _until_done(self) -> None:
        while True:
            if not self._tasks:
                await self._link.heartbeats.close()
                await self._link.results.close()  # a claim that this cancels leaves a task to clean up
                if not self._tasks:
                    return
            self._all_done.clear()
            await self._all_done.wait()

    # Starting up, and telling the store that the worker is alive

    async def _begin(self) -> None:
        """Estimate the store's clock, announce the worker, and start claiming."""
        await self._sync_clock()
        settings = self._settings
        # Senders must know that their recipient runs, and newer code that its declarations are in use.
        is_awaited = settings.once and (settings.addresses or self._versions)
        if (is_awaited or not self._is_single) and (seconds := await self._unless_stopped(self._announce())):
            self._announcing = asyncio.create_task(self._keep_announcing(seconds))
        self._idle_line = self._new_idle_line()
        if settings.on_arrival is not None:
            self._watching = asyncio.create_task(
                watch_arrivals(self._async_store, settings.queues, self._wake)
            )
        for slots in self._dispatched:
            self._spawn(self._dispatch(slots))

    def _wake(self) -> None:
        """Have one idle slot claim. If it gets a task, the next change of the counts wakes another."""
        assert self._settings.on_arrival is not None
        self._settings.on_arrival()
        if idle := next((slots for slots in self._dispatched if slots.free > 0), None):
            idle.changed.set()

    def _new_idle_line(self) -> IdleLine | None:
        """Return a line in which to take turns with other idle workers, if this run can."""
        settings = self._settings
        transport = self._async_store.door
        notices = transport.notices if isinstance(transport, LoopTransport) else None
        if notices is None or self._may_claim is not None or self._is_single or settings.drain:
            return None
        wake = self._dispatched[0].changed.set
        line = IdleLine(notices, self._runtime.new_id(""), settings.queues, settings.poll_seconds, wake)
        self._spawn(line.close_after(self._stopping))
        return line

    async def _sync_clock(self) -> None:
        """Send a health check to estimate how far the store's clock is from the local clock.

        A health check returns quickly, so it gives a more precise estimate than a long-polling claim.
        """
        sent_us = self._runtime.elapsed_us()
        with suppress(*TRANSIENT_ERRORS):
            health = await self._unless_stopped(self._async_store.health())
            if health is not None:
                self._clock.observe(sent_us, health.time, self._runtime.elapsed_us())

    async def _announce(self) -> float:
        """Tell the store that this worker is alive. Return the seconds until that is due again."""
        try:
            announced = await self._send_announcement()
        except TesseraError as error:  # the claims will report it
            return RETRY_SECONDS if isinstance(error, TRANSIENT_ERRORS) else ANNOUNCE_SECONDS
        if announced.key_warning and (now_us := self._runtime.elapsed_us()) >= self._next_key_warning_us:
            self._next_key_warning_us = now_us + KEY_REMINDER_SECONDS * SECOND_US
            log.warning("%s", announced.key_warning)
        if self._settings.app and self._versions:
            await asyncio.to_thread(self._settings.app.check)
        return announced.interval_seconds

    async def _send_announcement(self) -> Announced:
        settings = self._settings
        slots = sum(slots.size for slots in self._dispatched)
        announce = partial(self._async_store.announce_worker, settings.name, settings.queues, slots)
        return await announce(
            addresses=settings.addresses,
            kinds=self._kinds,
            versions=self._versions,
            only_addressed=settings.only_addressed,
        )

    async def _withdraw_versions(self) -> None:
        """Report that this worker's declarations are out of use, which the store would notice later."""
        if self._versions:
            self._versions = []
            with suppress(TesseraError, TimeoutError):
                async with asyncio.timeout(LAST_CLAIM_SECONDS):
                    await self._send_announcement()

    async def _keep_announcing(self, seconds: float) -> None:
        while True:
            await asyncio.sleep(seconds)
            seconds = await self._announce()

    # Claiming

    async def _dispatch(self, slots: Slots) -> None:
        """Claim tasks whenever some of `slots` are free.

        Every claim carries an idempotency key, which is reused until a claim returns leases. If a response is
        lost, the next claim therefore recovers the leases.
        """
        key = self._new_key()
        while not self._stopping.is_set():
            slots.changed.clear()
            if slots.free <= 0 or self._wanted_kinds() == []:
                await slots.changed.wait()
                continue
            try:
                response = await self._next(slots, key)
            except TRANSIENT_ERRORS as error:
                if self._idle_line is not None:  # the claim must be repeated, since it may have leased tasks
                    self._idle_line.leave()
                await self._back_off(error)
                response = 0.0
                if self._stopping.is_set() and not error.definite:
                    await self._release_orphans(key)
            if isinstance(response, list):
                self._start(response, slots, key)
                key = self._new_key()
                if self._is_single:
                    return
            elif response is None or self._settings.claim_once:
                return
            else:
                await self._idle(slots, response)

    async def _back_off(self, error: TesseraError) -> None:
        if isinstance(error, ServiceTooOld):
            raise error
        self._listener.cannot_claim(error)
        seconds = (error.retry_after or RETRY_SECONDS) + self._runtime.uniform(0, RETRY_SECONDS)
        await _wait(self._stopping, seconds)

    async def _next(self, slots: Slots, key: str) -> list[Lease] | float | None:
        """Try to claim as many tasks as the worker has room for.

        Returns the leases, or the seconds to wait before trying again. Returns None if the worker should stop
        claiming.
        """
        if has_too_many_threads():
            return RETRY_SECONDS
        queues = self._settings.queues
        if self._may_claim is not None:
            decision = await self._unless_stopped(self._may_claim())
            if isinstance(decision, list):
                queues = decision
            elif decision is None or (decision and await self._has_drained(slots)):
                return None
            elif decision:
                return decision
        if self._settings.survives_pauses and (seconds := self._claim_delay.seconds()):
            return seconds
        if self._link.excuses_pauses and (seconds := self._pause_seconds()):
            return None if await self._has_drained(slots) else min(seconds, self._settings.poll_seconds)
        sent_us = self._runtime.elapsed_us()
        limit = slots.claim_limit
        self._unanswered_since_us.setdefault(key, sent_us)
        wait_seconds = self._settings.wait_seconds if self._waits else 0
        if slots.crowded_kinds:  # they may be wanted again soon
            wait_seconds = min(wait_seconds, self._settings.poll_seconds)
        if self._idle_line is not None:
            self._idle_line.note_claim()
        claim = self._claim(queues, key, wait_seconds, limit)
        response = await self._unless_stopped(claim, 0 if self._waits else LAST_CLAIM_SECONDS)
        if response is None:
            await self._release_orphans(key)
            return None
        if self._idle_line is not None:
            self._update_idle_line(self._idle_line, response)
        first_sent_us = self._unanswered_since_us.pop(key)  # a repeated claim returns the first one's times
        if isinstance(response, Leases):
            self._observe(first_sent_us, response.leases)
            slots.take(len(response.leases), limit)
            self._budget_notices.claimed(response.leases)
            return response.leases
        slots.take(0, limit)
        if await self._has_drained(slots):
            return None
        await self._unless_stopped(self._budget_notices.idle(queues))
        if not self._waits:
            return min(response.retry_after_seconds, self._settings.poll_seconds)
        waited = (self._runtime.elapsed_us() - sent_us) / SECOND_US
        return max(0.0, response.retry_after_seconds - waited)

    def _pause_seconds(self) -> float:
        assert self._settings.pause_seconds is not None
        paused = min(self._settings.pause_seconds(), RETRY_SECONDS)  # the user can end it
        return paused or self._claim_delay.seconds()

    def _wanted_kinds(self) -> list[str] | None:
        """Return the kinds of task to claim now, or None for all."""
        crowded = {kind for slots in self._dispatched for kind in slots.crowded_kinds}
        return sorted({*self._kinds} - crowded) if self._kinds and crowded else self._kinds

    async def _claim(
        self, queues: list[str], key: str, wait_seconds: float, limit: int, kinds: list[str] | None = None
    ) -> Leases | Empty:
        store = self._async_store
        settings = self._settings
        options: dict[str, Any] = {
            "kinds": self._wanted_kinds() if kinds is None else kinds,
            "effect_classes": settings.effect_classes,
            "idempotency_key": key,
            "wait_seconds": wait_seconds,
            "handover": settings.handover,
            "addresses": settings.addresses,
            "only_addressed": settings.only_addressed,
            "runner": settings.runner,
            "max_attempts": settings.app and settings.app.max_attempts,
        }
        if self._dispatched[0].size > 1:  # even for one task: an earlier claim with this key may have more
            return await store.claim_batch_or_wait(queues, settings.name, limit, **options)
        response = await store.claim_or_wait(queues, settings.name, **options)
        return Leases([response]) if isinstance(response, Lease) else response

    def _observe(self, sent_us: int, leases: list[Lease]) -> None:
        if leases:
            self._clock.observe(sent_us, leases[-1].claimed_at, self._runtime.elapsed_us())

    def _new_key(self) -> str:
        """Return an idempotency key for a claim, under which the watchdog can find its leases."""
        key = self._runtime.new_id("work:")
        self.watchdog.open_claims.add(key)
        return key

    async def _unless_stopped(self, awaitable: Awaitable[T], last_seconds: float = 0) -> T | None:
        """Await a request. If the worker stops first, cancel the request and return None.

        `last_seconds` is a grace period before cancelling. It lets a pending claim finish, so that the worker
        can release the tasks that the claim leased.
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

    # Running a task

    def _start(self, leases: list[Lease], slots: Slots, key: str) -> None:
        """Start an attempt for each lease of the claim with this idempotency key."""
        for lease in leases:
            self._spawn(self._process(lease, Slot(slots, lease.kind)))
        self._loop.call_soon(self.watchdog.open_claims.discard, key)  # once the attempts exist

    async def _process(self, lease: Lease, slot: Slot) -> None:
        """Run the handler for one leased task, report the outcome to the listener, and free `slot`.

        An exception from this method stops the whole worker.
        """
        if lease.attempts > 1 and any(running.held.adopt(lease) for running in self._attempts):
            slot.free()
            return
        held = HeldLease(self._link, lease, is_patient=True)
        if self._link.excuses_pauses:
            held.supervise(lambda: False)  # or a very short lease would time out before its command starts
            if self._claim_delay.seconds():
                held.follows_pause()
        kind = lease.kind if lease.kind in self._handlers else ANY
        store = self._store
        if self._settings.survives_pauses:
            store = Tessera(ReclaimingTransport(store.door, held))
        running_labels.of_handler.set(lease.labels or {})
        with _in_trace(lease) as span:
            attempt = Attempt(store, held, slot)
            self._attempts[attempt] = None
            if self._stopping.is_set():
                attempt.stop()
            try:
                self._last_report = report = await attempt.run(self._handlers[kind], self._is_async(kind))
            finally:
                del self._attempts[attempt]
            if span is not None:
                import_module("tessera.worker.otel_spans").set_outcome(span, report.word)
        self._listener.settled(report)
        for observe in observers:
            observe(report)
        if attempt.unfit is not None:
            raise attempt.unfit
        if self._waits and slot.is_beside_free_slots:
            await self._claim_beside_poll(slot)
        slot.free()
        self._retire()

    # Claiming the next task of a slot whose task has ended

    def _refill(self, finished: list[Slot]) -> Refill | None:
        """Prepare a claim request for new tasks to run in the `finished` slots, and reserve those slots.

        The claim is normally sent in the same request as the results. Returns None if nothing should be
        claimed.
        """
        if (
            self._is_single
            or self._may_claim is not None
            or self._stopping.is_set()
            or has_too_many_threads()
            or (self._link.excuses_pauses and self._pause_seconds())
        ):
            return None
        limit = sum(map(Slot.pass_on, finished))
        if not limit:
            return None
        key = self._new_key()
        sent_us = self._runtime.elapsed_us()
        fields = self._refill_fields.copy()
        fields["kinds"] = self._wanted_kinds()
        fields["limit"] = limit
        fields["idempotency_key"] = key
        answered = partial(self._refilled, key, limit, sent_us)
        return Refill(fields, answered, lambda: self._spawn(self._repeat_claim(key, limit, answered)))

    def _refilled(self, key: str, limit: int, sent_us: int, leases: list[Lease]) -> None:
        """Start the tasks that were claimed for finished slots, and free the slots that got none."""
        (slots,) = self._dispatched
        self._observe(sent_us, leases)
        self._start(leases, slots, key)
        slots.give_back(limit - len(leases), found_nothing=True)

    async def _repeat_claim(self, key: str, limit: int, answered: Callable[[list[Lease]], None]) -> None:
        """Claim up to `limit` tasks and pass their leases to `answered`, retrying temporary errors.

        This sends a claim on its own, for example after a combined submit-and-claim request failed. Pass that
        request's idempotency `key`, so that any tasks it had already leased are recovered.
        """
        while not self._stopping.is_set():
            claim = self._claim(self._settings.queues, key, wait_seconds=0, limit=limit)
            try:
                response = await self._unless_stopped(claim, LAST_CLAIM_SECONDS)
            except TRANSIENT_ERRORS as error:
                await self._back_off(error)
                continue
            if response is not None:
                answered(response.leases if isinstance(response, Leases) else [])
                return
        await self._release_orphans(key)

    async def _claim_beside_poll(self, slot: Slot) -> None:
        """Claim a task for a newly freed `slot` now, instead of waiting for the worker's long poll.

        When a task ends, a queue's concurrency limit may let another task start. The service does not always
        wake long polls for that, so the task could otherwise wait until the service's next periodic check.
        """
        self._vacated.append(slot)
        await asyncio.sleep(0)  # the other attempts of a batch share the claim
        vacated = self._vacated[:CLAIMS_PER_BATCH_MAX]
        self._vacated = self._vacated[CLAIMS_PER_BATCH_MAX:]
        refill = self._refill(vacated)
        if refill is not None:
            refill.unanswered()  # sends the claim on its own

    # Waiting while there is no task

    async def _idle(self, slots: Slots, seconds: float) -> None:
        """Sleep for up to `seconds` before the next claim.

        The sleep ends early if a slot is freed, or if a local store signals a new task.
        """
        if self._may_claim is not None or self._waits:
            await _wait(slots.changed, seconds)
            return
        hint = asyncio.ensure_future(self._until_claim_is_due(seconds))
        hint.add_done_callback(lambda done: None if done.cancelled() else slots.changed.set())
        try:
            await slots.changed.wait()
        finally:
            hint.cancel()

    async def _until_claim_is_due(self, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await task_ready(self._async_store, self._settings.queues)
        if self._idle_line is not None:
            await self._idle_line.turn()

    def _update_idle_line(self, line: IdleLine, response: Leases | Empty) -> None:
        """Wait in line, unless work is due soon. That includes tasks that only this worker had to skip."""
        settings = self._settings
        if isinstance(response, Empty) and response.retry_after_seconds > max(1, settings.poll_seconds):
            transport = cast("LoopTransport", self._async_store.door)
            names = (*settings.addresses, *settings.only_addressed)
            line.join((self._wanted_kinds(), settings.effect_classes, transport.key_id, *names))
        else:
            line.leave()

    async def _has_drained(self, slots: Slots) -> bool:
        """Return True if `drain` is set and the queues have no unfinished tasks that this worker may get."""
        if not self._settings.drain or slots.claimed:
            return False
        counts = await self._unless_stopped(self._async_store.counts())
        if counts is None:
            return True
        draining = self._draining
        counts = await self._unless_stopped(draining.without_others(counts, self._settings.only_addressed))
        if counts is None:
            return True
        if draining.has_leases(counts):
            return False
        if await self._unless_stopped(draining.is_all_addressed(counts)):
            return True
        if await self._unless_stopped(draining.is_all_stuck(counts)):
            return True
        await self._unless_stopped(draining.report_delay(counts))
        return draining.is_empty(counts)

    # Recovering the leases of claims whose responses have not arrived

    async def _release_orphans(self, key: str) -> None:
        """Release the leases that a cancelled or unanswered claim may have obtained.

        `key` is that claim's idempotency key.
        """
        with suppress(TesseraError, TimeoutError):
            async with asyncio.timeout(ORPHAN_SECONDS):
                # Repeating the key returns the earlier claim's leases. `kinds=[]` leases nothing new,
                # and tells a service to stop the earlier claim if it is still waiting.
                response = await self._claim(self._settings.queues, key, wait_seconds=0, limit=1, kinds=[])
                leases = response.leases if isinstance(response, Leases) else []
                releases = (self._async_store.release(lease.task_id, lease.fencing_token) for lease in leases)
                await asyncio.gather(*releases, return_exceptions=True)

    async def _find_unreceived(self, store: AsyncTessera) -> list[Lease]:
        """Return the leases that the open claims have obtained. Raise only temporary errors."""
        leases: list[Lease] = []
        for key in sorted(self.watchdog.open_claims):
            try:
                leases += await self._leases_under(store, key)
            except TRANSIENT_ERRORS:
                raise
            except TesseraError as error:  # the claim itself reports it
                log.debug("could not repeat a claim: %r", error)
        return leases

    async def _leases_under(self, store: AsyncTessera, key: str) -> list[Lease]:
        """Return the leases of the claim with this idempotency key. Without kinds, nothing new is leased."""
        settings = self._settings
        return await store.claim_batch(
            settings.queues, settings.name, 1, [], idempotency_key=key, addresses=settings.addresses
        )


async def _wait(event: asyncio.Event, seconds: float) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()


def _in_trace(lease: Lease) -> AbstractContextManager[Any]:
    """Enter the task's trace context, and open a span if the application uses OpenTelemetry."""
    if "opentelemetry.trace" in sys.modules:
        return _in_span(lease)
    return nullcontext() if lease.traceparent == current() else carrying(lease.traceparent)


@contextmanager
def _in_span(lease: Lease) -> Iterator[Any]:
    with carrying(lease.traceparent), import_module("tessera.worker.otel_spans").attempt_span(lease) as span:
        yield span
