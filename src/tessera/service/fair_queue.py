"""A fair queue in which every key advances at the same rate, however many items it has.

Items with the same key leave in arrival order.
"""

from __future__ import annotations

from collections import deque
from heapq import heappop, heappush
from typing import Generic, TypeVar

T = TypeVar("T")


class FairQueue(Generic[T]):
    """A start-time fair queue: the key that has been charged the least goes next.

    Each item charges its cost to its key. An idle key accumulates no credit.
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
        """Remove and return the next item, or None if the queue is empty."""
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
        """Drop the totals of idle keys that are not ahead of virtual time, once they outnumber active
        keys.
        """
        if len(self._charged) > 2 * len(self._queues) + 100:
            self._charged = {
                key: charged
                for key, charged in self._charged.items()
                if key in self._queues or charged > self._now
            }
