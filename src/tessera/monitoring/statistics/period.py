"""Work out the time range of a statistics report and divide it into intervals. Times are Unix seconds."""

from __future__ import annotations

from typing import Final, NamedTuple

from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US, STATISTICS_KEPT_SECONDS
from tessera.core.times.request_times import parse_time
from tessera.monitoring.statistics.models import AskStatistics
from tessera.monitoring.statistics.rollup import kept_from

STATISTICS_BUCKETS_MAX: Final = 1_500  # buckets in one response
_SPANS: Final = sorted(STATISTICS_KEPT_SECONDS, reverse=True)
_DEFAULT_SECONDS: Final = 3_600
_DEFAULT_STEPS: Final = (60, 300, 900, 3_600, 21_600, 86_400)
_DEFAULT_BUCKETS_MAX: Final = 100
_HISTORY: Final = "minutes are kept for 26 hours, hours for 35 days and days for 400 days"


class Period(NamedTuple):
    """The time range of a statistics report, divided into time buckets of `step` seconds each."""

    since: int
    until: int
    step: int

    @property
    def starts(self) -> range:
        """The start time of each interval in the period, in Unix seconds."""
        return range(self.since, self.until, self.step)

    @property
    def span(self) -> int:
        """The resolution, in seconds, of the stored statistics to read for this period.

        Statistics are stored per day, hour and minute. This is the largest of those units that divides
        `self.step` evenly.
        """
        return next(span for span in _SPANS if self.step % span == 0)


def period_of(request: AskStatistics, now_us: int) -> Period:
    """Return the time range that a statistics request covers.

    Raise `InvalidRequest` if the range is empty, starts too long ago, or has too many time buckets.
    """
    since_us = parse_time(request.since, "since")
    until_us = parse_time(request.until, "until")
    until = now_us // SECOND_US + 1 if until_us is None else -(-until_us // SECOND_US)
    since = until - _DEFAULT_SECONDS if since_us is None else since_us // SECOND_US
    if since >= until:
        raise InvalidRequest("since: must be earlier than until, which defaults to the current time")
    for step in [request.bucket_seconds] if request.bucket_seconds else _DEFAULT_STEPS:
        period = Period(since // step * step, -(-until // step) * step, step)
        is_kept = period.since >= kept_from(period.span, now_us)
        if is_kept and len(period.starts) <= _DEFAULT_BUCKETS_MAX:
            break
    if not is_kept:
        raise InvalidRequest(
            f"since: too long ago for statistics at this resolution ({_HISTORY}):"
            " choose a later time, or set `bucket_seconds` to 3600 or 86400 for hourly or daily statistics"
        )
    if len(period.starts) > STATISTICS_BUCKETS_MAX:
        raise InvalidRequest(
            f"the period has more than {STATISTICS_BUCKETS_MAX:,} buckets: shorten it or raise bucket_seconds"
        )
    return period


def cover(since: int, until: int, level: int = 0) -> list[Period]:
    """Split a time range into runs of whole days, hours and minutes, using the largest units possible.

    Statistics are stored at these three resolutions, so this minimizes the rows to read.
    """
    if since >= until:
        return []
    span = _SPANS[level]
    first = -(-since // span) * span
    last = until // span * span
    if first >= last:
        return cover(since, until, level + 1)
    return [*cover(since, first, level + 1), Period(first, last, span), *cover(last, until, level + 1)]
