"""Parse HTTP's `Retry-After` header."""

from __future__ import annotations


def retry_after_seconds(header: str, now_seconds: int) -> int | None:
    """Return the delay in a header that holds seconds or an HTTP date, or None if it is invalid."""
    try:
        if len(header.split()) <= 1:
            seconds = int(header)
            return seconds if seconds >= 0 else None
        from email.utils import mktime_tz, parsedate_tz  # imported lazily: rarely needed

        date = parsedate_tz(header)
        return max(0, mktime_tz(date) - now_seconds) if date else None
    except (ValueError, OverflowError):
        return None
