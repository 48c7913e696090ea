"""Convert between microseconds since 1970 and the API's RFC 3339 timestamps."""

from __future__ import annotations

import time
from datetime import UTC, datetime, timedelta
from functools import lru_cache

from tessera.core.limits import SECOND_US

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)


def rfc3339_uncached(instant_us: int) -> str:
    """Format a time as an RFC 3339 timestamp in UTC, with six fractional digits. Not cached."""
    seconds, micros = divmod(instant_us, SECOND_US)
    return f"{_second(seconds)}.{str(micros).zfill(6)}Z"


# The cached variant. Operations in one transaction format the same times repeatedly.
rfc3339 = lru_cache(maxsize=4_096)(rfc3339_uncached)


def rfc3339_or_none(instant_us: int | None) -> str | None:
    """Format a time as an RFC 3339 timestamp, or return None if it is None."""
    return None if instant_us is None else rfc3339(instant_us)


@lru_cache(maxsize=16)  # the leases of one claim have the same times
def instant_us(stamp: str) -> int:
    """Parse an RFC 3339 timestamp into microseconds since 1970. Raises `ValueError` if it is invalid."""
    return (datetime.fromisoformat(stamp) - _EPOCH) // _MICROSECOND


@lru_cache(maxsize=4_096)
def _second(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))


def moment(time: str) -> str:
    """Format an RFC 3339 time in UTC with whole seconds."""
    return f"{time[:19]}Z".replace("T", " ")
