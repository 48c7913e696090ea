"""Compact histograms of durations, for estimating percentiles.

Each bin is 9% wider than the one before it. A percentile is reported as the geometric middle of its bin, so
it is within 4.5% of the true value. Durations under 0.1 ms are reported as 0.

A histogram is stored as text of the form `bin,count,bin,count,`. Concatenating such texts merges them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from functools import partial
from typing import Final

import msgspec

from tessera.core.limits import SECOND_US

_SHORTEST_US: Final = 100
_BINS_PER_DOUBLING: Final = 8
_BOUNDS_US: Final = [
    round(_SHORTEST_US * 2 ** (step / _BINS_PER_DOUBLING)) for step in range(340)
]  # 18 years
_bin_of: Final = partial(bisect_right, _BOUNDS_US)


def histogram_of(durations_us: Iterable[int]) -> str:
    """Return a histogram of durations in microseconds, encoded as text for storage."""
    counts: dict[int, int] = {}
    for index in map(_bin_of, durations_us):
        counts[index] = counts.get(index, 0) + 1
    return _encode(counts)


def compact_histogram(histogram: str) -> str:
    """Shorten an encoded histogram by adding up the counts of repeated bins."""
    return histogram and _encode(_decode(histogram))


def subtract_histogram(histogram: str, part: str) -> str:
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
            median = _SECONDS[index]
        if seen * 20 >= total * 19:
            break
    return median, _SECONDS[index]


def longest_duration(histogram: str) -> float:
    """Return a histogram's longest duration in seconds, or 0 if it is empty."""
    index = max(_numbers(histogram)[::2], default=0)
    return _SECONDS[index]


def _middle_seconds(index: int) -> float:
    seconds = _SHORTEST_US * 2 ** ((index - 0.5) / _BINS_PER_DOUBLING) / SECOND_US
    return float(f"{seconds:.4g}") if index else 0.0


_SECONDS: Final = [_middle_seconds(index) for index in range(len(_BOUNDS_US) + 1)]


def _numbers(histogram: str) -> list[int]:
    return msgspec.json.decode(f"[{histogram[:-1]}]")


def _decode(histogram: str) -> dict[int, int]:
    counts: dict[int, int] = {}
    numbers = iter(_numbers(histogram))
    for index in numbers:
        counts[index] = counts.get(index, 0) + next(numbers)
    return counts


def _encode(counts: dict[int, int]) -> str:
    return "".join([f"{index},{count}," for index, count in counts.items() if count > 0])
