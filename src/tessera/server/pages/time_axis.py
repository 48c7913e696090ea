"""The time axis of a timeline. Long idle periods are shortened, so that short steps stay visible."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Final

from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.core.timestamps import format_duration

_BREAK_SHARE: Final = 0.12  # the width of a shortened period, relative to all other time
_BREAKS_SHARE_MAX: Final = 0.5
_BREAKS_MAX: Final = 8  # many similar gaps are drawn to scale
_STEPS_SECONDS: Final = (
    0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800,
    3_600, 7_200, 21_600, 43_200, DAY_SECONDS, 2 * DAY_SECONDS, 7 * DAY_SECONDS, 30 * DAY_SECONDS,
)  # fmt: skip
_TICKS_APART: Final = 19  # percent
_LAST_TICK: Final = 88


class TimeAxis:
    """A mapping from times in microseconds to percentages of the timeline's width.

    Long idle gaps are drawn compressed, so that short steps stay visible.

    Attributes:
        breaks: The left edge and the width of each compressed gap.
        ticks: The position of each tick, and the time since the start.
    """

    def __init__(self, busy: Iterable[tuple[int, int]]) -> None:
        """Create an axis that spans `busy`, the (start, end) times that must be drawn to scale.

        Long gaps between those periods are compressed. A period may be a single instant.
        """
        ordered = sorted(busy)
        start = end = ordered[0][0]
        gaps = []
        for begin, until in ordered:
            if begin > end:
                gaps.append((end, begin))
            end = max(end, until)
        end = max(end, start + 1)
        shortened, time_to_scale = _shortened(gaps, end - start)
        width = time_to_scale * min(_BREAK_SHARE, _BREAKS_SHARE_MAX / max(1, len(shortened)))
        self._times = sorted({start, end, *(time for gap in shortened for time in gap)})
        places = [0.0]
        for period in pairwise(self._times):
            places.append(places[-1] + (width if period in shortened else period[1] - period[0]))
        self._places = [100 * place / places[-1] for place in places]
        self.breaks = [
            (self.place(gap_start), round(self.place(gap_end) - self.place(gap_start), 1))
            for gap_start, gap_end in sorted(shortened)
        ]
        self.ticks = self._ticks(shortened, places[-1] / SECOND_US)

    def place(self, time: int) -> float:
        """Return the position of a time, as a percentage of the timeline's width."""
        index = min(max(1, bisect_right(self._times, time)), len(self._times) - 1)
        begin, end = self._times[index - 1 : index + 1]
        left, right = self._places[index - 1 : index + 1]
        return round(left + (right - left) * (time - begin) / (end - begin), 1)

    def _ticks(self, shortened: set[tuple[int, int]], seconds: float) -> list[tuple[float, str]]:
        least = seconds * _TICKS_APART / 100
        step = round(next((step for step in _STEPS_SECONDS if step >= least), least) * SECOND_US)
        start = self._times[0]
        ticks = [(0.0, "0")]
        for begin, end in pairwise(self._times):
            if (begin, end) not in shortened:
                # The times in this period that are a whole number of steps after the start.
                rounded = range(begin + (start - begin) % step, end + 1, step)
                for time in rounded or [begin]:
                    if ticks[-1][0] + _TICKS_APART - 0.2 <= (place := self.place(time)) <= _LAST_TICK:
                        ticks.append((place, _elapsed((time - start) / SECOND_US)))
        return ticks


def _shortened(gaps: Sequence[tuple[int, int]], total: int) -> tuple[set[tuple[int, int]], int]:
    """Choose the idle gaps that would dominate the timeline and should be compressed.

    Returns those gaps, and the timeline's duration without them. For example, an hour's gap between two
    one-minute steps is chosen, which leaves two minutes.
    """
    longest = sorted(gaps, key=lambda gap: gap[0] - gap[1])[:_BREAKS_MAX]
    count = 0
    rest = total
    remaining = total
    for number, (begin, end) in enumerate(longest, 1):
        remaining -= end - begin
        if remaining > 0 and end - begin > max(remaining, SECOND_US):
            count = number
            rest = remaining
    return set(longest[:count]), rest


def _elapsed(seconds: float) -> str:
    if seconds < 60:
        return f"{round(seconds, 3):g} s"
    return format_duration(seconds)


def span(seconds: float) -> str:
    """Format a duration with about two significant figures, such as `40 ms`, `1.5 s` or `3 d 2 h`."""
    if seconds < 1:
        return f"{seconds * 1_000:.0f} ms"
    if seconds < 10:
        return f"{round(seconds, 1):g} s"
    whole = round(seconds)
    smallest = 3_600 if whole >= DAY_SECONDS else 60 if whole >= 3_600 else 1
    return _elapsed(whole - whole % smallest)
