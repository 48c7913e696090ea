"""The counters and duration histograms of one time bucket of statistics.

Each bin of a histogram is 9% wider than the one before it. A percentile is reported as the geometric middle
of its bin, so it is within 4.5% of the true value. Durations under 0.1 ms are reported as 0.

A histogram is stored as text of the form `bin,count,bin,count,`. Concatenating such texts merges them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from functools import partial
from typing import Final, NamedTuple

import msgspec
from msgspec import Struct

from tessera.core.limits import SECOND_US
from tessera.monitoring.statistics.rows import BucketTotals

# Flags for what a bucket is broken down by, besides its queue.
BY_WORKER: Final = 1
BY_MODEL: Final = 2
OTHER_WORKERS: Final = "(other workers)"  # shared by the workers beyond a bucket's limit
Source = tuple[int, int, str, str]  # the start of a minute in seconds, a queue, a worker and a model
_SHORTEST_US: Final = 100
_BINS_PER_DOUBLING: Final = 8
_BINS: Final = 340  # enough for 18 years
_BOUNDS_US: Final = [round(_SHORTEST_US * 2 ** (step / _BINS_PER_DOUBLING)) for step in range(_BINS)]
_bin_of: Final = partial(bisect_right, _BOUNDS_US)


class Key(NamedTuple):
    """The primary key of a `statistics` row. Queue-wide totals have an empty `worker` and `model`."""

    span: int
    detail: int
    start: int
    queue: int
    worker: str
    model: str


class Tally(Struct, gc=False):
    """Mutable counters and histograms for one time bucket.

    The fields are the columns of the `statistics` table.
    """

    done: int = 0
    failed: int = 0  # attempts
    expired: int = 0  # attempts whose lease expired
    dead: int = 0  # tasks that failed permanently
    opened: int = 0  # the change in the number of unfinished tasks
    jobs: int = 0  # LLM calls
    unpriced: int = 0  # LLM calls of unknown cost
    names: int = 0  # workers that have a row of their own
    cost_usd: float = 0.0
    tokens: float = 0.0
    seen_at: int = 0  # the time of the latest activity
    waits: str = ""  # the histogram of waiting times
    runs: str = ""  # the histogram of run times

    def add(self, other: Tally | BucketTotals) -> None:
        """Add the counters and histograms of `other` to this tally, in place."""
        self.done += other.done
        self.failed += other.failed
        self.expired += other.expired
        self.dead += other.dead
        self.opened += other.opened
        self.jobs += other.jobs
        self.unpriced += other.unpriced
        self.names += other.names
        self.cost_usd += other.cost_usd
        self.tokens += other.tokens
        self.seen_at = max(self.seen_at, other.seen_at)
        self.waits += other.waits
        self.runs += other.runs

    def compact(self) -> None:
        """Shrink the duration histograms by merging their duplicate bins."""
        self.waits = _compact_histogram(self.waits)
        self.runs = _compact_histogram(self.runs)

    def without(self, part: Tally) -> Tally:
        """Return these totals minus `part`.

        Some counters are left at 0 in the result: `expired`, `jobs`, `names` and `seen_at`.
        """
        return Tally(
            done=max(0, self.done - part.done),
            failed=max(0, self.failed - part.failed),
            dead=max(0, self.dead - part.dead),
            opened=self.opened - part.opened,
            unpriced=max(0, self.unpriced - part.unpriced),
            cost_usd=self.cost_usd - part.cost_usd,
            tokens=self.tokens - part.tokens,
            waits=_subtract_histogram(self.waits, part.waits),
            runs=_subtract_histogram(self.runs, part.runs),
        )


def details_of(worker: str, model: str) -> tuple[int, ...]:
    """Return the groupings under which to count an event, as bit masks of `BY_WORKER` and `BY_MODEL`.

    For example, an event with a `worker` but no `model` gives `(0, BY_WORKER)`: it is counted once for the
    whole queue (0) and once for that worker.
    """
    by_worker = (0, BY_WORKER) if worker else (0,)
    return (*by_worker, *(detail | BY_MODEL for detail in by_worker)) if model else by_worker


def histogram_of(durations_us: Iterable[int]) -> str:
    """Return a histogram of durations in microseconds, encoded as text for storage."""
    counts: dict[int, int] = {}
    for index in map(_bin_of, durations_us):
        counts[index] = counts.get(index, 0) + 1
    return _encode(counts)


def _compact_histogram(histogram: str) -> str:
    """Shorten an encoded histogram by adding up the counts of repeated bins."""
    return histogram and _encode(_decode(histogram))


def _subtract_histogram(histogram: str, part: str) -> str:
    """Subtract the histogram `part` from `histogram`, bin by bin."""
    if not histogram:
        return histogram
    counts = _decode(histogram)
    for index, count in _decode(part).items():
        counts[index] = counts.get(index, 0) - count
    return _encode(counts)


def percentiles(histogram: str) -> tuple[float | None, float | None]:
    """Return a histogram's median and 95th percentile in seconds, or `(None, None)` if it is empty."""
    if not histogram:
        return None, None
    counts = _decode(histogram)
    total = sum(counts.values())
    seen = 0
    median = None
    for index in sorted(counts):
        seen += counts[index]
        if median is None and seen * 2 >= total:
            median = _BIN_SECONDS[index]
        if seen * 20 >= total * 19:  # 95%
            break
    return median, _BIN_SECONDS[index]


def longest_duration(histogram: str) -> float:
    """Return a histogram's longest duration in seconds, or 0 if it is empty."""
    index = max(_numbers(histogram)[::2], default=0)
    return _BIN_SECONDS[index]


def _middle_seconds(index: int) -> float:
    seconds = _SHORTEST_US * 2 ** ((index - 0.5) / _BINS_PER_DOUBLING) / SECOND_US
    return float(f"{seconds:.4g}") if index else 0.0


_BIN_SECONDS: Final = [_middle_seconds(index) for index in range(len(_BOUNDS_US) + 1)]


def _numbers(histogram: str) -> list[int]:
    return msgspec.json.decode(f"[{histogram[:-1]}]")


def _decode(histogram: str) -> dict[int, int]:
    counts: dict[int, int] = {}
    numbers = iter(_numbers(histogram))
    for index in numbers:
        counts[index] = counts.get(index, 0) + next(numbers)  # each bin is followed by its count
    return counts


def _encode(counts: dict[int, int]) -> str:
    return "".join([f"{index},{count}," for index, count in counts.items() if count > 0])
