"""Hold workers' claim requests in memory until a task is ready (long polling).

A waiting request uses no thread or transaction. Requests that accept the same tasks form a group. When a task
becomes ready, the first request of each matching group is retried. If that request gets a task, the group's
next request is retried too.
"""

from __future__ import annotations

import asyncio
from collections import Counter, OrderedDict, deque
from collections.abc import Awaitable, Callable
from itertools import islice
from typing import Any, Final

from msgspec import Struct

from tessera.access.grants import Caller, may_claim
from tessera.core.errors import RateLimited, Unavailable
from tessera.core.limits import WAITERS_TICK_SECONDS
from tessera.queue.claiming import candidates
from tessera.queue.models import Claim, Empty
from tessera.storage.jobs import resolve
from tessera.storage.port import CommitSummary

ATTEMPTS_PER_WAITER_GROUP_MAX: Final = 24  # concurrent attempts within one group of identical waiting claims
WAITER_GROUPS_PER_TICK: Final = 64  # groups of identical waiting claims that are retried per tick

AttemptClaim = Callable[[], Awaitable[Any]]
# Queues, kinds, effect classes, addresses and runner.
Group = tuple[
    tuple[str, ...], tuple[object, ...] | None, tuple[object, ...] | None, tuple[str, ...], str | None
]


class Waiter(Struct, eq=False):
    """A claim request that is waiting for a task, and the future that receives its result."""

    caller: Caller
    params: Claim
    attempt: AttemptClaim
    future: asyncio.Future[Any]
    trying: bool = False  # an attempt is in progress
    timed_out: bool = False  # the wait has timed out, so the current attempt is the last


class WaitingClaims:
    """The long-polling requests of workers that are waiting for a task."""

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
        self._notifications: Counter[str] = Counter()
        self._broadcasts = 0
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
                self._offer(group)
            return await waiter.future
        except asyncio.CancelledError:
            if waiter.future.done() and not waiter.future.cancelled() and not waiter.future.exception():
                self._release_unseen(caller, params, waiter.future.result())
            raise
        finally:
            deadline.cancel()
            self._leave(group, waiter)

    def on_commit(self, news: CommitSummary) -> None:
        """After a database commit, retry the waiting claim requests that may now find a task."""
        if news.may_revoke_keys:
            self._broadcasts += 1
            self._offer_all(len(self._groups))
            return
        for queue in news.ready:
            self._notifications[queue] += 1
            for group in tuple(self._by_queue.get(queue, ())):
                self._offer(group)

    def stop(self) -> None:
        """Fail every waiting claim with `Unavailable`, because the service is stopping."""
        if self._ticking is not None:
            self._ticking.cancel()
        for group in self._groups.values():
            for waiter in group:
                resolve(waiter.future, Unavailable("the service is stopping", definite=True))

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
            self._offer_all(WAITER_GROUPS_PER_TICK)

    def _offer_all(self, groups_max: int) -> None:
        for group in list(islice(self._groups, groups_max)):
            self._groups.move_to_end(group)
            self._offer(group)

    def _offer(self, group: Group) -> None:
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
                self._offer(group)
            return
        if waiter.future.done():
            self._release_unseen(waiter.caller, waiter.params, result)
        else:
            resolve(waiter.future, result)
        self._offer(group)  # there may be more tasks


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
    )
