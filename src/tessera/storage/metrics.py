"""Histograms, and those that every engine keeps: operations per commit and disk sync durations."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from typing import Final

from tessera.core.limits import SECOND_US

SYNC_BOUNDS_US: Final = tuple(
    int(seconds * SECOND_US)
    for seconds in (0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5)
)
BATCH_BOUNDS: Final = (1, 2, 4, 8, 16, 32, 64, 128, 256, 512)
_SYNCS: Final = 16  # `sync_us` is a moving average over about this many syncs
_STALL: Final = 4  # cap each sample at this multiple of the average, so that one stall does not skew it


class EngineMetrics:
    """The commit and sync statistics of one engine."""

    def __init__(self, path: str | None = None) -> None:
        self.path = path  # the store's file, if it has one
        self.sync_us = 0.0  # average sync duration; 0 before the first sync
        self.syncs = Histogram(SYNC_BOUNDS_US)
        self.batches = Histogram(BATCH_BOUNDS)  # operations per commit

    def synced(self, took_us: int) -> None:
        """Record the duration of a completed disk sync. Not thread-safe."""
        if self.sync_us:
            capped_us = min(took_us, _STALL * self.sync_us)
            self.sync_us += (capped_us - self.sync_us) / _SYNCS
        else:
            self.sync_us = float(took_us)
        self.syncs.add(took_us)


class Histogram:
    """A histogram that keeps a count for each bucket and the sum of all recorded values.

    `bounds` are the buckets' upper bounds. One extra bucket counts the values above the highest bound.
    """

    __slots__ = ("bounds", "counts", "total")

    def __init__(self, bounds: Sequence[float]) -> None:
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1)
        self.total = 0.0

    def add(self, value: float) -> None:
        """Record a value."""
        self.counts[bisect_left(self.bounds, value)] += 1
        self.total += value
