"""Geometry for the small charts in table rows."""

from __future__ import annotations

from typing import Final

from tessera.features.statistics.models import Series

_HEIGHT: Final = 20


def sparkline(series: Series) -> tuple[str, str]:
    """Return two SVG paths for a small stacked bar chart: tasks done, and failed attempts.

    Each time interval is one unit wide.
    """
    highest = max(map(sum, zip(series.done, series.failed, strict=True)), default=0)
    lower, upper = [], []
    for place, counts in enumerate(zip(series.done, series.failed, strict=True)):
        done, failed = (max(1, (_HEIGHT - 1) * count // highest) if count else 0 for count in counts)
        if done:
            lower.append(f"M{place}.5 {_HEIGHT}v-{done}")
        if failed:
            upper.append(f"M{place}.5 {_HEIGHT - done}v-{failed}")
    return "".join(lower), "".join(upper)
