"""Read the times in requests."""

from __future__ import annotations

from tessera.core.errors import InvalidRequest
from tessera.core.times.timestamps import instant_us


def parse_time(stamp: str | None, field: str) -> int | None:
    """Convert a request's RFC 3339 time to microseconds since 1970. Return None if `stamp` is None."""
    if stamp is None:
        return None
    try:
        return instant_us(stamp)
    except (ValueError, TypeError, OverflowError) as error:
        raise InvalidRequest(f"{field}: expected a time such as 2026-11-30T09:00:00Z") from error
