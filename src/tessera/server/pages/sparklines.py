"""Small bar charts of recent activity: their per-minute counts, and their SVG paths."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tessera.core.limits import SAMPLES_MAX, SECOND_US
from tessera.monitoring.statistics.models import Series
from tessera.monitoring.triage.ui_queries import RecentThroughput

CHART_WIDTH: Final = 240
CHART_HEIGHT: Final = 40
SPARKLINE_HEIGHT: Final = 20
MINUTE_US = 60 * SECOND_US


class Activity:
    """The number of tasks that each queue completed in each of the last 60 minutes."""

    def __init__(self) -> None:
        self.place: int | None = None  # how far the event log has been read
        self.since: int | None = None  # start of the data, if it covers less than an hour
        self._now = 0
        self._done: dict[str, dict[int, int]] = {}

    def add(self, found: RecentThroughput) -> None:
        """Add newly completed tasks to the per-minute counts, and drop counts older than an hour."""
        if self.place is None:
            self.since = found.since
        self.place = found.place
        self._now = found.now // MINUTE_US
        if self.since is not None and self.since < found.now - SAMPLES_MAX * MINUTE_US:
            self.since = None
        for row in found.minutes:
            minutes = self._done.setdefault(row.queue, {})
            minutes[row.minute] = minutes.get(row.minute, 0) + row.number
        cutoff = self._now - SAMPLES_MAX
        for name, minutes in list(self._done.items()):
            self._done[name] = {minute: done for minute, done in minutes.items() if minute > cutoff}
            if not self._done[name]:
                del self._done[name]

    def minutes(self, name: str) -> list[int]:
        """Return how many tasks a queue completed in each minute of the last hour, oldest first.

        The last entry is the current minute.
        """
        done = self._done.get(name, {})
        return [done.get(minute, 0) for minute in range(self._now - SAMPLES_MAX + 1, self._now + 1)]

    def busiest(self, number: int) -> list[str]:
        """Return up to `number` queues, ordered by tasks completed. Idle queues are omitted."""
        sums = {name: sum(minutes.values()) for name, minutes in self._done.items()}
        return sorted(sums, key=lambda name: (-sums[name], name))[:number]


def bars(minutes: Sequence[int]) -> str:
    """Return the SVG path of a bar chart with one bar per minute, ending at the right edge.

    A non-zero bar is at least one pixel high.
    """
    highest = max(minutes, default=0)
    step = CHART_WIDTH / SAMPLES_MAX
    left = CHART_WIDTH - step * len(minutes)
    parts = []
    for place, done in enumerate(minutes):
        if done:
            height = max(1, round(CHART_HEIGHT * done / highest))
            x = left + place * step
            parts.append(f"M{x:g} {CHART_HEIGHT}v-{height}h{step - 1:g}v{height}z")
    return "".join(parts)


def sparkline(series: Series) -> tuple[str, str]:
    """Return two SVG paths for a small stacked bar chart: tasks done, and failed attempts.

    Each time interval is one unit wide.
    """
    highest = max(map(sum, zip(series.done, series.failed, strict=True)), default=0)
    lower = []
    upper = []
    for place, counts in enumerate(zip(series.done, series.failed, strict=True)):
        done, failed = (max(1, (SPARKLINE_HEIGHT - 1) * count // highest) if count else 0 for count in counts)
        if done:
            lower.append(f"M{place}.5 {SPARKLINE_HEIGHT}v-{done}")
        if failed:
            upper.append(f"M{place}.5 {SPARKLINE_HEIGHT - done}v-{failed}")
    return "".join(lower), "".join(upper)
