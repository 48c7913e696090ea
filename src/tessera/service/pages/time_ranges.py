"""The time ranges offered by the web UI's filters."""

from __future__ import annotations

from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.core.timestamps import rfc3339

SPANS: Final = {"1h": "last hour", "1d": "last day", "7d": "last 7 days", "30d": "last 30 days"}
_SECONDS: Final = {"1h": 3_600, "1d": DAY_SECONDS, "7d": 7 * DAY_SECONDS, "30d": 30 * DAY_SECONDS}


def since(span: str | None, now_us: int) -> str | None:
    """Return the RFC 3339 start of a time range that ends now, or None if no range is given."""
    if not span:
        return None
    if span not in _SECONDS:
        raise InvalidRequest(f"within: the time range must be one of {', '.join(SPANS)}")
    return rfc3339(now_us - _SECONDS[span] * SECOND_US)
