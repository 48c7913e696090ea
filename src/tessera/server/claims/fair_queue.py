"""A queue that groups items by key, such as an API key, and serves the keys in turn.

A key that queues more items does not get more turns. Items with the same key leave in arrival order.
"""

from __future__ import annotations

from collections import deque
from heapq import heappop, heappush
from typing import Generic, TypeVar

T = TypeVar("T")


class FairQueue(Generic[T]):
    """A queue that shares service fairly between groups of items, such as the requests of each API key.

    Each item has a cost, and a `key` that names its group. The next item comes from the group with the lowest
    total cost served so far. A group cannot save up a larger share by staying idle. This is start-time fair
    queuing.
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
