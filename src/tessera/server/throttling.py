"""The algorithms that limit load: an adaptive concurrency limit, a fair queue and token buckets.

They do no I/O: callers pass in times and latencies. `admission.py` applies them to claims, which are workers'
requests for tasks.

Why: docs/decisions/service.md#adaptive-admission-control
"""

from __future__ import annotations

from collections import OrderedDict, deque
from heapq import heappop, heappush
from math import ceil
from typing import Final, Generic, TypeVar

from tessera.core.limits import RETRY_AFTER_SECONDS_MAX, SECOND_US

CONCURRENT_CLAIMS: Final = 24  # initial limit on concurrent claims in the engine; further claims queue up
CONCURRENT_CLAIMS_MIN: Final = 4  # lower bound of that adaptive limit
CONCURRENT_CLAIMS_MAX: Final = 512  # upper bound of that adaptive limit

# How `AdmissionLimit` adjusts the limit.
SYNCS: Final = 2.8  # target latency in syncs: the one in progress, the claim's own, and some CPU time
SLACK_US: Final = 1_500  # added to the target latency
TARGET_MIN_US: Final = 20_000  # minimum target latency
GROW_FIRST: Final = 2.0  # maximum growth factor per adjustment, until the first decrease
GROW_MAX: Final = 1.125  # maximum growth factor after the first decrease
SHRINK_MAX: Final = 0.5  # smallest factor per adjustment
SAMPLES_MIN: Final = 8  # minimum number of claims per adjustment
ROUNDS_MIN: Final = 3  # minimum length of a sampling window, in average claim latencies
RESET_US: Final = SECOND_US  # the limit resets after this long without a successful claim

BUCKETS_MAX: Final = 10_000
T = TypeVar("T")


class AdmissionLimit:
    """A limit on concurrent claim requests that adapts to their measured latency.

    The limit should keep the storage engine busy without delaying other operations, such as heartbeats. It is
    adjusted by comparing claim latency with disk sync (fsync) time. A claim normally takes two syncs: the
    sync already in progress, and the sync of its own commit.

    - If claims take about two syncs, they are only waiting for the disk. The limit rises, so that more claims
      share each sync.
    - If claims take longer, they are delaying each other and other operations. The limit falls.

    The longer a sync takes, the more claims can be processed during it, so a slow disk gets a higher limit.
    The limit never falls while claims take less than 20 ms. Without this floor, a very fast disk would get a
    limit too low for commits to be batched.
    """

    def __init__(self) -> None:
        self._last_us = 0  # time of the latest sample
        self._limit = float(CONCURRENT_CLAIMS)
        self._crowded = False
        self._reset()

    def limit(self, now_us: int) -> int:
        """Return the current limit on concurrent claims. A request for five tasks counts as five claims."""
        if self._has_samples and now_us - self._last_us > RESET_US:
            self._reset()
        return int(self._limit)

    def record(self, now_us: int, took_us: int, sync_us: float, crowded: bool) -> None:
        """Record a successful claim's latency, which is used to tune how many claims may run at a time.

        `sync_us` is the recent duration of a disk sync, or 0 if unknown. `crowded` is True if other claims
        were waiting for their turn.
        """
        self.limit(now_us)  # resets the limit if the last sample is old
        self._last_us = now_us
        self._has_samples = True
        if now_us - took_us < self._since_us:
            return  # admitted before this window, possibly under another limit
        self._count += 1
        self._sum_us += took_us
        self._crowded = self._crowded or crowded
        average_us = self._sum_us / self._count
        if (
            self._count >= max(SAMPLES_MIN, int(self._limit))
            and now_us - self._since_us >= ROUNDS_MIN * average_us
        ):
            self.took_us = average_us
            if sync_us and self._crowded:  # without waiting claims, the samples say nothing about the limit
                self._adjust(max(TARGET_MIN_US, SYNCS * sync_us + SLACK_US) / average_us)
            self._begin_window(now_us)

    def wait_seconds(self, claims: int) -> int:
        """Estimate how many seconds (1 to 30) the backlog takes to clear. `claims` is its length."""
        rate = self._limit / self.took_us if self.took_us else 0.0  # by Little's law
        seconds = claims / rate / SECOND_US if rate else 1.0
        return min(RETRY_AFTER_SECONDS_MAX, max(1, ceil(seconds)))

    def _adjust(self, headroom: float) -> None:
        """Multiply the limit by `headroom`, which is the target latency divided by the measured latency.

        Both the size of the change and the resulting limit are bounded.
        """
        if headroom < 1:
            self._grow = GROW_MAX
            wanted = self._limit * max(SHRINK_MAX, headroom)
        else:
            wanted = max(self._limit + 1, self._limit * min(self._grow, headroom))
        self._limit = min(float(CONCURRENT_CLAIMS_MAX), max(float(CONCURRENT_CLAIMS_MIN), wanted))

    def _begin_window(self, now_us: int) -> None:
        self._since_us = now_us
        self._count = 0
        self._sum_us = 0.0
        self._crowded = False

    def _reset(self) -> None:
        self._limit = float(CONCURRENT_CLAIMS)
        self._grow = GROW_FIRST
        self.took_us = 0.0  # the recent average claim latency, or 0 if unknown
        self._has_samples = False
        self._begin_window(0)


class FairQueue(Generic[T]):
    """A queue that shares service fairly between groups of items, such as the requests of each API key.

    Each item has a cost, and a `key` that names its group. The next item comes from the group with the lowest
    total cost served so far. A group cannot save up a larger share by staying idle. This is start-time fair
    queuing.

    A key that queues more items does not get more turns. Items with the same key leave in arrival order.
    """

    def __init__(self) -> None:
        self._queues: dict[str, deque[tuple[T, int]]] = {}
        self._order: list[tuple[int, int, str]] = []  # heap of (total charged, arrival number, key)
        self._charged: dict[str, int] = {}
        self._now = 0  # virtual time: the total charged to the last key served, before that item
        self._arrivals = 0

    def __len__(self) -> int:
        return sum(map(len, self._queues.values()))

    def add(self, key: str, item: T, cost: int) -> None:
        """Add an item under `key`."""
        if key in self._queues:
            self._queues[key].append((item, cost))
            return
        self._queues[key] = deque([(item, cost)])
        self._charged[key] = max(self._charged.get(key, 0), self._now)
        self._schedule(key)

    def next(self) -> T | None:
        """Remove and return the item whose turn is next. Return None if the queue is empty."""
        if not self._order:
            self._charged.clear()
            return None
        self._now, _, key = heappop(self._order)
        queue = self._queues[key]
        item, cost = queue.popleft()
        self._charged[key] = self._now + cost
        if queue:
            self._schedule(key)
        else:
            del self._queues[key]
            self._prune()
        return item

    def _schedule(self, key: str) -> None:
        self._arrivals += 1
        heappush(self._order, (self._charged[key], self._arrivals, key))

    def _prune(self) -> None:
        """Free memory by dropping the cost totals of groups that have no items queued.

        A group that has had more than its fair share keeps its total. Otherwise, it could jump ahead of the
        other groups when it adds an item again.
        """
        if len(self._charged) > 2 * len(self._queues) + 100:
            self._charged = {
                key: charged
                for key, charged in self._charged.items()
                if key in self._queues or charged > self._now
            }


class Buckets:
    """A rate limiter with one token bucket for each name.

    A bucket holds up to `size` tokens and gains a token every `seconds_each` seconds. If there are too many
    buckets, the least recently used bucket is dropped. A dropped bucket is recreated full when it is next
    used.
    """

    def __init__(self, size: float, seconds_each: float) -> None:
        self._size = size
        self._each_us = seconds_each * SECOND_US
        # tokens left, and the time of that count
        self._buckets: OrderedDict[str, tuple[float, int]] = OrderedDict()

    def take(self, name: str, now_us: int) -> int | None:
        """Take a token from the named bucket and return None.

        If the bucket is empty, return the number of seconds until a token is available, rounded up.
        """
        left = self._left(name, now_us)
        if left < 1:
            return max(1, ceil((1 - left) * self._each_us / SECOND_US))
        self._buckets[name] = (left - 1, now_us)
        self._buckets.move_to_end(name)
        if len(self._buckets) > BUCKETS_MAX:
            self._buckets.popitem(last=False)
        return None

    def _left(self, name: str, now_us: int) -> float:
        left, since = self._buckets.get(name, (self._size, now_us))
        return min(self._size, left + max(0, now_us - since) / self._each_us)
