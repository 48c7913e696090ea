"""Read the statistics for a page, over the time period and in the sort order that its URL asks for."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Final, TypeVar

from msgspec import Struct

from tessera import models
from tessera.access.guard import Guarded
from tessera.core.errors import InvalidRequest
from tessera.core.limits import DAY_SECONDS, SECOND_US, STATISTICS_KEPT_SECONDS
from tessera.core.timestamps import parse_time, rfc3339
from tessera.monitoring.statistics import report
from tessera.monitoring.statistics.models import AskStatistics, Series, Statistics
from tessera.server.pages.page_request import PageActions, PageRequest

MINUTE: Final = 60
HOUR: Final = 3_600
DAY: Final = DAY_SECONDS
# Each range's length, and the unit it is aligned to. Long ranges consist of whole UTC days on every page, so
# that their totals agree with each other and with the daily costs.
_LENGTHS: Final = {"1h": (HOUR, MINUTE), "1d": (DAY, HOUR), "7d": (7 * DAY, DAY), "30d": (30 * DAY, DAY)}
# The longest period for each bucket size.
_BUCKETS: Final = ((2 * HOUR, MINUTE), (3 * DAY, HOUR), (10 * DAY, 3 * HOUR))
_LONGEST_DAYS: Final = 366
_TABLE: Final = Guarded(report.table)
_COUNTERS: Final = Guarded(report.counters)
SPANS: Final = {"1h": "last hour", "1d": "last day", "7d": "last 7 days", "30d": "last 30 days"}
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


class Period(Struct, frozen=True):
    """A time period, divided into intervals of `bucket` seconds. Times are seconds since the epoch.

    For a period that ends now, `within` is its preset length, such as "1h" or "7d". For a period with
    explicit start and end times, `within` is empty.
    """

    since: int
    until: int
    bucket: int
    now: int
    within: str = ""

    @property
    def fields(self) -> dict[str, str]:
        """The query parameters that select this period."""
        if self.within:
            return {"within": self.within}
        return {"since": stamp(self.since), "until": stamp(self.until)}

    @property
    def label(self) -> str:
        """The period in words, such as `last day`. Empty if it has explicit start and end times."""
        return SPANS.get(self.within, "")

    def coarse(self) -> Period:
        """Return the period with one-day buckets if it spans several days, to speed up queries."""
        if self.bucket <= HOUR:
            return self
        return Period(self.since // DAY * DAY, _round_up(self.until, DAY), DAY, self.now, self.within)

    def zoomed(self, start: int) -> Period | None:
        """Return a shorter period that zooms in on the interval beginning at `start`.

        Returns None if no finer intervals are available.
        """
        length = DAY if self.bucket > HOUR else self.bucket  # a whole day shows what came before and after
        since = start - (length - self.bucket) // 2 // HOUR * HOUR
        closer = period_between(since, since + length, self.now)
        return closer if closer.bucket < self.bucket else None


def stamp(seconds: int) -> str:
    """Format seconds since the epoch as RFC 3339, without a fraction."""
    return rfc3339(seconds * SECOND_US)[:19] + "Z"


def seconds_of(text: str, name: str = "time") -> int:
    """Parse an RFC 3339 time to seconds since the epoch. An error mentions the parameter `name`."""
    return (parse_time(text, name) or 0) // SECOND_US


def period_between(since: int, until: int, now: int, within: str = "") -> Period:
    """Return the statistics period from `since` to `until`, divided into intervals of a suitable size.

    The period is rounded outward to whole intervals, and ends no later than the current interval.
    """
    if not 0 <= since < until or since > now:
        raise InvalidRequest("the period must start in the past, and its start must be before its end")
    if until - since > _LONGEST_DAYS * DAY:
        raise InvalidRequest(f"the period must be at most {_LONGEST_DAYS} days long")
    bucket = next((size for longest, size in _BUCKETS if until - since <= longest), DAY)
    for finer, coarser in ((MINUTE, HOUR), (HOUR, DAY)):  # old statistics exist only in long buckets
        if since // bucket * bucket <= now - STATISTICS_KEPT_SECONDS[finer] + finer:
            bucket = max(bucket, coarser)
    return Period(since // bucket * bucket, _round_up(min(until, now + 1), bucket), bucket, now, within)


def _round_up(seconds: int, unit: int) -> int:
    return (seconds + unit - 1) // unit * unit


def requested_period(fields: Mapping[str, str], now_us: int, default: str = "1d") -> Period:
    """Parse the time period from the URL's query: either `?within=1d` or `?since=...&until=...`."""
    now = now_us // SECOND_US
    if fields.get("since") or fields.get("until"):
        if fields.get("within") or not (fields.get("since") and fields.get("until")):
            raise InvalidRequest("specify either `within`, or both `since` and `until`")
        return period_between(seconds_of(fields["since"], "since"), seconds_of(fields["until"], "until"), now)
    within = fields.get("within") or default
    if within not in _LENGTHS:
        raise InvalidRequest(f"within: the time range must be one of {', '.join(_LENGTHS)}")
    length, unit = _LENGTHS[within]
    until = (now // unit + 1) * unit
    return period_between(until - length, until, now, within)


async def read_statistics(
    actions: PageActions, request: PageRequest, period: Period, **options: str | int
) -> Statistics:
    """Read a period's statistics as the signed-in caller. `options` are fields of `AskStatistics`."""
    return await actions.read(request, "statistics", _params(period, options))


async def read_table(
    actions: PageActions, request: PageRequest, period: Period, **options: str | int
) -> Statistics:
    """Read a period's statistics for the table of queues or workers.

    The query is faster than `read_statistics`, because it skips wait times and computes run times only for
    the whole period.
    """
    return await actions.read(request, _TABLE, _params(period, options))


async def read_counters(
    actions: PageActions, request: PageRequest, period: Period, **options: str | int
) -> Statistics:
    """Read a period's counts and costs, omitting the wait time and run time percentiles."""
    return await actions.read(request, _COUNTERS, _params(period, options))


def _params(period: Period, options: dict[str, str | int]) -> AskStatistics:
    fields = {"since": stamp(period.since), "until": stamp(period.until), "bucket_seconds": period.bucket}
    return models.convert({name: str(value) for name, value in (fields | options).items()}, AskStatistics)


def start_of_range(span: str | None, now_us: int) -> str | None:
    """Return the RFC 3339 start of a time range that ends now, or None if no range is given."""
    if not span:
        return None
    if span not in _LENGTHS:
        raise InvalidRequest(f"within: the time range must be one of {', '.join(SPANS)}")
    length, _ = _LENGTHS[span]
    return rfc3339(now_us - length * SECOND_US)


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
