"""Long polling: keep a request open until a task can be claimed, a task ends, or a feed has new items.

To claim a task is to get a lease on it: the exclusive right to work on it until a deadline. `LongPolling`
handles the requests, `WaitingClaims` retries the claims that found no task, and `OpenClaims` lets a worker
withdraw one.

A waiting request holds no thread and no transaction. If a client disconnects before it receives its lease,
the lease is released. A lease claimed with an idempotency key is kept instead, because the client can retry
to get it.
"""

from __future__ import annotations

import asyncio
from collections import Counter, OrderedDict, deque
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from itertools import islice
from typing import Any, Final
from weakref import WeakValueDictionary

from msgspec import Struct, structs

from tessera.access.grants import Caller, may_claim
from tessera.api.operations import OPERATIONS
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
from tessera.queue.claiming import candidates
from tessera.queue.submit_and_claim import BehindWaitingClaims, without_claim
from tessera.server.admission import AdmissionQueue, stopping_error
from tessera.server.http.request import ClientDisconnected, WaitForDisconnect
from tessera.server.http.routes import RoutedOperation
from tessera.server.notifier import FEEDS, Notifier, task_channel, until_changed
from tessera.server.telemetry.metrics import Metrics
from tessera.storage.jobs import resolve
from tessera.storage.operations_async import run_steps_async
from tessera.storage.port import AsyncEngine, CommitSummary

CONCURRENT_LITE_CLAIMS: Final = 64  # per service; a public log takes seconds to confirm each claim
CONCURRENT_SUBMITS_MAX: Final = 256  # beyond this, requests run a few at a time, to spare the event loop
ATTEMPTS_PER_WAITER_GROUP_MAX: Final = 24  # concurrent attempts within one group of identical waiting claims
WAITER_GROUPS_PER_TICK: Final = 64  # groups of identical waiting claims that are retried per tick

log = get_logger("tessera.service")
AttemptClaim = Callable[[], Awaitable[Any]]
# Identifies the claims that accept the same tasks: (queues, kinds, effect classes, addresses, runner, and
# the queues in which they take only addressed tasks).
Group = tuple[
    tuple[str, ...],
    tuple[object, ...] | None,
    tuple[object, ...] | None,
    tuple[str, ...],
    str | None,
    frozenset[str],
]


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
        self._submits = 0  # the results in the `submit_and_claim` requests that are running
        self._lite_claim_slots = asyncio.Semaphore(CONCURRENT_LITE_CLAIMS)
        self._seconds_max = settings.claim_deadline_seconds
        # On D1 every poll is a billed request.
        tick_seconds = D1_CHANGE_POLL_SECONDS if is_d1(settings.store) else WAITERS_TICK_SECONDS
        self._waiters = WaitingClaims(self.release_unseen, tick_seconds)
        self._open_claims = OpenClaims()
        self._release = OPERATIONS["release"].run()
        self._releases: set[asyncio.Future[Any]] = set()
        self._stopping = False

    @property
    def has_many_submits(self) -> bool:
        """True if so many results are being submitted that more could stall the event loop."""
        return self._submits >= CONCURRENT_SUBMITS_MAX

    def stop(self) -> None:
        """Start shutting down: fail all waiting and future claim requests with `Unavailable`."""
        self._stopping = True
        self.admission.stop()
        self._waiters.stop()

    def on_commit(self, commit: CommitSummary) -> None:
        """After a database commit, retry the waiting claim requests that it may affect."""
        self._waiters.on_commit(commit)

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
        """Submit a worker's results, then claim its next tasks unless the service is too busy.

        The submits always run. The claim runs only if the client is still connected, and the concurrency
        limit and the key's rate limit have room now. Otherwise the client sends an ordinary claim, which
        waits its turn. Claims that are already long polling on the queue have priority.

        Why: docs/decisions/service.md#chained-claims-never-overtake
        """
        permit = None if is_disconnected() else self.admission.try_acquire(caller.key_id, params.limit)
        admitted = params
        if permit is None:
            admitted = without_claim(params)
        elif any(self.has_waiters(name) for name in params.queues or [params.queue or ""]):
            admitted = BehindWaitingClaims(**structs.asdict(params))

        result = None
        self._submits += len(params.submits)
        try:
            result = await self._engine.submit(target.run, caller, admitted)
        finally:
            self._submits -= len(params.submits)
            if permit is not None:
                leased = isinstance(result, SubmittedAndClaimed) and bool(result.leases)
                self.admission.release(permit, leased=leased)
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
                await self._lite_claim_slots.acquire()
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
            self._lite_claim_slots.release()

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
                seconds_left = (until_us - self._runtime.elapsed_us()) / SECOND_US
                if long_polling.ends_wait(result) or seconds_left <= 0 or self._stopping:
                    return result
                if isinstance(params, AskTask) and channel != task_channel(result.task_id):
                    channel = task_channel(result.task_id)  # the task was retried under a new id
                else:
                    await until_changed(changed, seconds_left)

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


class Waiter(Struct, eq=False):
    """A claim request that is waiting for a task, and the future that receives its result."""

    caller: Caller
    params: Claim
    attempt: AttemptClaim
    future: asyncio.Future[Any]
    trying: bool = False  # an attempt is in progress
    timed_out: bool = False  # the wait has timed out, so the current attempt is the last


class WaitingClaims:
    """The long-polling requests of workers that are waiting for a task.

    Requests that accept the same tasks form a group. When a task becomes ready, the first request of each
    matching group is retried. If that request gets a task, the group's next request is retried too.
    """

    def __init__(
        self,
        release_unseen: Callable[[Caller, Claim, Any], None],
        tick_seconds: float = WAITERS_TICK_SECONDS,
    ) -> None:
        self._tick_seconds = tick_seconds
        self._release_unseen = release_unseen
        self._groups: OrderedDict[Group, deque[Waiter]] = OrderedDict()
        self._by_queue: dict[str, set[Group]] = {}
        self._trying: Counter[Group] = Counter()
        self._needs_retry: set[Group] = set()  # groups notified during an attempt, which must try again
        self._notifications: Counter[str] = Counter()  # per queue, the commits that made a task ready
        self._broadcasts = 0  # the commits that concerned every queue
        self._tasks: set[asyncio.Task[None]] = set()
        self._ticking: asyncio.TimerHandle | None = None

    def mark(self, params: Claim) -> int:
        """Return how many notifications the claim's queues have received so far.

        Call this before the claim's first attempt, and pass the count to `wait`. If the count has grown by
        then, `wait` knows that the claim missed a notification.
        """
        return self._broadcasts + sum(self._notifications[queue] for queue in _queues(params))

    def has_waiters(self, queue: str) -> bool:
        """Return True if a claim is waiting for a task from the queue."""
        return bool(self._by_queue.get(queue))

    async def wait(self, caller: Caller, params: Claim, mark: int, attempt: AttemptClaim) -> Any:
        """Wait for a lease, or return an empty result after `params.wait_seconds`.

        `attempt` is called whenever a task may have become ready. Get `mark` from `self.mark` before you
        first try to claim, so that a task that arrives before this call is not missed.

        If this coroutine is cancelled, any lease that it has just acquired is released.
        """
        loop = asyncio.get_running_loop()
        waiter = Waiter(caller, params, attempt, loop.create_future())
        group = _group_of(caller, params)
        self._join(group, waiter)
        deadline = loop.call_later(params.wait_seconds, self._on_deadline, group, waiter)
        try:
            if self.mark(params) != mark:  # a notification arrived since the first attempt
                self._retry_group(group)
            return await waiter.future
        except asyncio.CancelledError:
            if waiter.future.done() and not waiter.future.cancelled() and not waiter.future.exception():
                self._release_unseen(caller, params, waiter.future.result())
            raise
        finally:
            deadline.cancel()
            self._leave(group, waiter)

    def on_commit(self, commit: CommitSummary) -> None:
        """After a database commit, retry the waiting claim requests that may now find a task."""
        if commit.may_revoke_keys:
            self._broadcasts += 1
            self._retry_groups(len(self._groups))
            return
        for queue in commit.ready:
            self._notifications[queue] += 1
            for group in tuple(self._by_queue.get(queue, ())):
                self._retry_group(group)

    def stop(self) -> None:
        """Fail every waiting claim with `Unavailable`, because the service is stopping."""
        if self._ticking is not None:
            self._ticking.cancel()
        for group in self._groups.values():
            for waiter in group:
                resolve(waiter.future, stopping_error())

    def _join(self, group: Group, waiter: Waiter) -> None:
        if group not in self._groups:
            self._groups[group] = deque()
            for queue in group[0]:
                self._by_queue.setdefault(queue, set()).add(group)
        self._groups[group].append(waiter)
        if self._ticking is None:
            self._ticking = asyncio.get_running_loop().call_later(self._tick_seconds, self._tick)

    def _leave(self, group: Group, waiter: Waiter) -> None:
        waiters = self._groups[group]
        waiters.remove(waiter)
        if not waiters:
            del self._groups[group]
            self._needs_retry.discard(group)
            for queue in group[0]:
                self._by_queue[queue].discard(group)

    def _tick(self) -> None:
        """Periodically let the waiting requests try again to claim a task.

        A task can become ready without a notification: its retry becomes due, its lease expires, or another
        process writes to the store.
        """
        self._ticking = None
        if self._groups:
            self._ticking = asyncio.get_running_loop().call_later(self._tick_seconds, self._tick)
            self._retry_groups(WAITER_GROUPS_PER_TICK)

    def _retry_groups(self, groups_max: int) -> None:
        for group in list(islice(self._groups, groups_max)):
            self._groups.move_to_end(group)
            self._retry_group(group)

    def _retry_group(self, group: Group) -> None:
        """Let one of the waiting requests in `group` try again to claim a task.

        If too many of the group's requests are already trying, the retry is postponed until one finishes.
        """
        if self._trying[group] < ATTEMPTS_PER_WAITER_GROUP_MAX:
            for waiter in self._groups.get(group, ()):
                if not waiter.trying and not waiter.future.done():
                    self._needs_retry.discard(group)
                    self._start(group, waiter)
                    return
        # Attempts that are already running may have started too early to see a new task, so retry later.
        if self._trying[group]:
            self._needs_retry.add(group)

    def _on_deadline(self, group: Group, waiter: Waiter) -> None:
        """Make one last attempt to claim a task for `waiter`, whose long poll has timed out.

        The attempt also checks that the API key is still valid.
        """
        waiter.timed_out = True
        if not waiter.trying and not waiter.future.done():
            self._start(group, waiter)

    def _start(self, group: Group, waiter: Waiter) -> None:
        waiter.trying = True
        self._trying[group] += 1
        task = asyncio.get_running_loop().create_task(self._run_attempt(group, waiter))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _run_attempt(self, group: Group, waiter: Waiter) -> None:
        try:
            result = await waiter.attempt()
        except Exception as error:
            result = error
        waiter.trying = False
        self._trying[group] -= 1
        if not self._trying[group]:
            del self._trying[group]
        if isinstance(result, Empty | RateLimited | Unavailable) and not waiter.timed_out:  # keep waiting
            if group in self._needs_retry:
                self._retry_group(group)
            return
        if waiter.future.done():
            self._release_unseen(waiter.caller, waiter.params, result)
        else:
            resolve(waiter.future, result)
        self._retry_group(group)  # there may be more tasks


def _queues(params: Claim) -> tuple[str, ...]:
    return (params.queue,) if params.queue is not None else tuple(params.queues or ())


def _group_of(caller: Caller, params: Claim) -> Group:
    """Return a claim's queues, task kinds, effect classes, addresses and runner, as a dictionary key.

    Claims with equal keys accept the same tasks.
    """
    kinds, effects = may_claim(caller, params)
    return (
        tuple(sorted(set(_queues(params)))),
        None if kinds is None else tuple(kinds),
        None if effects is None else tuple(effects),
        candidates.addresses_of(params),
        params.runner or None,
        candidates.only_addressed_in(params),
    )


class WithdrawnError(Exception):
    """The client has withdrawn this claim."""


class OpenClaim:
    """A pending request for tasks, which the worker that sent it can still withdraw (cancel)."""

    def __init__(self) -> None:
        self._is_withdrawn = False
        self._attempting = asyncio.Lock()

    async def attempt(self, lease_tasks: Callable[[], Awaitable[Any]]) -> Any:
        """Await `lease_tasks` and return its result.

        Raises:
            WithdrawnError: The worker has already cancelled this request for tasks.
        """
        async with self._attempting:
            if self._is_withdrawn:
                raise WithdrawnError
            return await lease_tasks()

    async def withdraw(self) -> None:
        """Stop this claim from leasing tasks. If it is leasing some right now, wait for that to finish."""
        self._is_withdrawn = True
        async with self._attempting:
            pass


class OpenClaims:
    """The pending claim requests, indexed by API key and idempotency key.

    A stopping worker must withdraw a claim whose response it will no longer read. Closing the connection is
    not enough: the service may lease a task before it notices the disconnect, and that task would be stuck
    until its lease expired.

    The worker therefore sends a second claim, with the same idempotency key and `kinds=[]`. The service
    treats this as a withdrawal and stops the first claim. If the first claim has already leased tasks, the
    response lists those leases, so that the worker can release them.
    """

    def __init__(self) -> None:
        # Weak, because an attempt can outlive the request that started it.
        self._by_key = WeakValueDictionary[tuple[str | None, str], OpenClaim]()

    async def open(self, caller: Caller, params: Claim) -> OpenClaim:
        """Register a claim request, so that the worker can withdraw it later.

        By convention, a request with `kinds=[]` is a withdrawal. It cancels the earlier request that has the
        same idempotency key.
        """
        if params.idempotency_key is None:
            return OpenClaim()
        key = caller.key_id, params.idempotency_key
        if params.kinds != []:
            return self._by_key.setdefault(key, OpenClaim())
        earlier = self._by_key.get(key)
        if earlier is not None:
            await earlier.withdraw()
            self._by_key.pop(key, None)
        return OpenClaim()
