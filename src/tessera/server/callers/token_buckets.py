"""Token-bucket rate limiting. Callers pass in the current time."""

from __future__ import annotations

from collections import OrderedDict
from math import ceil
from typing import Final

from tessera.core.limits import SECOND_US

BUCKETS_MAX: Final = 10_000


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
