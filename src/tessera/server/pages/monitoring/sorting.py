"""The sort order of the tables of workers and queues."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Final, TypeVar

from tessera.core.errors import InvalidRequest
from tessera.monitoring.statistics.models import Series

Item = TypeVar("Item")
ROWS_MAX: Final = 100  # the number of workers or queues whose statistics a page reads
# For each sortable figure: its field in `Totals`, and the order that decides which series are read.
FIGURES: Final = {
    "done": ("done", "attempts"),
    "failed": ("failed", "failures"),
    "rate": ("failure_rate", "failures"),
    "median": ("run_p50", "slowest"),
    "p95": ("run_p95", "slowest"),
    "cost": ("cost_usd", "cost"),
}


class Sorting:
    """The query parameter `sort`: a column's name, with a leading minus sign for descending order."""

    def __init__(self, fields: Mapping[str, str], *more_columns: str) -> None:
        self.value = fields.get("sort", "")
        self.column = self.value.removeprefix("-")
        self.descending = self.value.startswith("-")
        known = ("name", *FIGURES, *more_columns)
        if self.value and self.column not in known:
            raise InvalidRequest(f"sort: must be one of {', '.join(known)}, optionally after a minus sign")

    @property
    def order(self) -> str:
        """The sort key to use when fetching this table's statistics, such as "cost"."""
        return FIGURES[self.column][1] if self.column in FIGURES else "attempts"

    def figure(self, series: Series | None) -> float | None:
        """Return the number to sort a worker or queue by, such as the total cost in `series`."""
        return None if series is None else getattr(series.totals, FIGURES[self.column][0])

    def apply(self, items: Iterable[Item], value: Callable[[Item], float | str | None]) -> list[Item]:
        """Sort table rows by `value(row)`. Rows whose value is None always come last."""
        values = [(value(item), item) for item in items]
        known = [(key, item) for key, item in values if key is not None]
        known.sort(key=lambda pair: pair[0], reverse=self.descending)
        return [item for _, item in known] + [item for key, item in values if key is None]
