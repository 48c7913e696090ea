"""Convert between microseconds since 1970 and the API's RFC 3339 timestamps, and format times for people."""

from __future__ import annotations

import time
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)
UNITS: Final = (("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1))


def rfc3339_uncached(instant_us: int) -> str:
    """Format a time as an RFC 3339 timestamp in UTC, with six fractional digits. Not cached."""
    seconds, micros = divmod(instant_us, SECOND_US)
    return f"{_format_second(seconds)}.{str(micros).zfill(6)}Z"


# The cached variant. Operations in one transaction format the same times repeatedly.
rfc3339 = lru_cache(maxsize=4_096)(rfc3339_uncached)


def rfc3339_or_none(instant_us: int | None) -> str | None:
    """Format a time as an RFC 3339 timestamp, or return None if it is None."""
    return None if instant_us is None else rfc3339(instant_us)


@lru_cache(maxsize=16)  # the leases of one claim have the same times
def instant_us(stamp: str) -> int:
    """Parse an RFC 3339 timestamp into microseconds since 1970. Raises `ValueError` if it is invalid."""
    return (datetime.fromisoformat(stamp) - _EPOCH) // _MICROSECOND


def moment(time: str) -> str:
    """Format an RFC 3339 time in UTC with whole seconds."""
    return f"{time[:19]}Z".replace("T", " ")


def parse_time(stamp: str | None, field: str) -> int | None:
    """Convert a request's RFC 3339 time to microseconds since 1970. Return None if `stamp` is None."""
    if stamp is None:
        return None
    try:
        return instant_us(stamp)
    except (ValueError, TypeError, OverflowError) as error:
        raise InvalidRequest(f"{field}: expected a time such as 2026-11-30T09:00:00Z") from error


def format_duration(seconds: float, units: int = len(UNITS)) -> str:
    """Format whole seconds, such as `1 h 30 min`, rounded down to the `units` largest adjacent units."""
    left = max(0, int(seconds))
    parts = []
    for unit, size in [(unit, size) for unit, size in UNITS if size <= left][:units]:
        number, left = divmod(left, size)
        if number:
            parts.append(f"{number} {unit}")
    return " ".join(parts) or "0 s"


@lru_cache(maxsize=4_096)
def _format_second(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))
