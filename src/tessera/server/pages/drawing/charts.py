"""Geometry for the web UI's bar charts and sparklines. The templates draw them as SVG."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tessera.core.limits import SAMPLES_MAX
from tessera.monitoring.statistics.models import Series

CHART_WIDTH: Final = 240
CHART_HEIGHT: Final = 40
SPARKLINE_HEIGHT: Final = 20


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
