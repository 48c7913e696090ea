"""Parse durations (`90`, `5m`, `1h30m`) and times (`2026-12-24 15:30`, `2h`) that users type.

Dates are parsed as ISO 8601, and ambiguous input is rejected. Libraries such as dateparser accept more, but
they guess what `01/02/2024` means and take a third of a second to import.
"""

from __future__ import annotations

import re
from datetime import datetime, timedelta
from typing import Final

_UNITS: Final = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3_600.0, "d": 86_400.0, "w": 604_800.0}
_WORDS: Final = {
    "milliseconds": "ms", "seconds": "s", "minutes": "m", "hours": "h", "days": "d", "weeks": "w",
    "millisecond": "ms", "second": "s", "minute": "m", "hour": "h", "day": "d", "week": "w",
    "secs": "s", "sec": "s", "mins": "m", "min": "m", "hrs": "h", "hr": "h", "wks": "w",
    "wk": "w", "msecs": "ms", "msec": "ms",
}  # fmt: skip
_PART: Final = re.compile(r"\s*(\d+(?:\.\d+)?)\s*([a-z]+)(?:(?:,?\s+and|,)(?=\s+\d))?", re.ASCII)
_AGO: Final = re.compile(r"\sago\Z", re.IGNORECASE)
_NUMBER: Final = re.compile(r"[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?", re.ASCII | re.IGNORECASE)
_COMPACT_DATE: Final = re.compile("(?:19|20)[0-9]{6}")  # as a Unix time, this would fall in 1970
_COMPACT_TIME: Final = re.compile(  # such as 202612241030: a date, an hour, and optional minutes and seconds
    "(?:19|20)[0-9]{2}(?:0[1-9]|1[0-2])(?:0[1-9]|[12][0-9]|3[01])(?:[01][0-9]|2[0-3])(?:[0-5][0-9]){0,2}"
)
_DAYS_AGO: Final = {"today": 0, "yesterday": 1}
_YEAR_MS: Final = 365 * 86_400_000
_YEAR_10000_MS: Final = 253_402_300_800_000
# Smaller numbers are read as seconds, because as milliseconds they would fall before 1973.
_MILLISECONDS_FROM: Final = 100_000_000_000
DURATIONS: Final = "seconds, or units such as 90s, 5m, 1h30m, 2d"
INSTANTS: Final = (
    "a date (2026-12-24, today, yesterday), a date and time (2026-12-24 15:30), how long ago (2h), "
    "or a Unix time"
)


def seconds(text: str) -> float:
    """Parse a duration into seconds. Raises `ValueError` if invalid. The caller must check the range."""
    text = text.strip().lower()
    if _NUMBER.fullmatch(text):
        return float(text)
    total = 0.0
    end = 0
    smallest = float("inf")
    while part := _PART.match(text, end):
        unit = _UNITS.get(_WORDS.get(part[2], part[2]))
        if unit is None or unit >= smallest:  # units must descend: 5m1h and 5m5m are probably typos
            break
        total = total + float(part[1]) * unit
        end = part.end()
        smallest = unit
    if not end or end < len(text):
        raise ValueError(f"not a duration: expected {DURATIONS}")
    return total


def milliseconds_since_1970(text: str, now_ms: int, *, any_integer: bool = False) -> int:
    """Parse a point in time into milliseconds since 1970. Raises `ValueError` if the text is invalid.

    A date without a time means midnight. A time without a UTC offset is local time. A duration counts back
    from now, so `2h` means two hours ago. A bare number is a Unix time in seconds or milliseconds.

    A Unix time before 1973 or after 9999 is rejected as a likely mistake: `90` probably means `90s`. Set
    `any_integer` to accept such integers anyway.
    """
    text = text.strip()
    if _NUMBER.fullmatch(text) and not _COMPACT_DATE.fullmatch(text):
        return _unix_time(text, now_ms, any_integer=any_integer)
    days = _DAYS_AGO.get(text.lower())
    if days is not None:
        day = datetime.fromtimestamp(now_ms / 1_000).astimezone().date() - timedelta(days)
        text = day.isoformat()
    try:
        return int(datetime.fromisoformat(text).astimezone().timestamp() * 1_000)
    except (ValueError, OverflowError, OSError):
        pass
    try:
        ago = seconds(_AGO.sub("", text))
        if ago >= 0:
            return max(0, now_ms - int(ago * 1_000))
    except (ValueError, OverflowError):
        pass
    raise ValueError(f"not a valid time: expected {INSTANTS}")


def _unix_time(text: str, now_ms: int, *, any_integer: bool) -> int:
    number = int(text) if text.isdigit() else float(text)
    milliseconds = number if number >= _MILLISECONDS_FROM else number * 1_000
    if _COMPACT_TIME.fullmatch(text) and abs(milliseconds - now_ms) > _YEAR_MS:
        time = ":".join((text[8:10], text[10:12] or "00", text[12:])).rstrip(":")
        raise ValueError(
            "the number could be a Unix time or a date: for a date, "
            f"write '{text[:4]}-{text[4:6]}-{text[6:8]} {time}'"
        )
    if (
        milliseconds == 0
        or _MILLISECONDS_FROM <= milliseconds < _YEAR_10000_MS
        or (any_integer and text.isdigit())
    ):
        return int(milliseconds)
    if 0 < milliseconds < _MILLISECONDS_FROM:
        raise ValueError(
            "the number could be a Unix time or a duration: "
            f"add a unit ({text}s means {text} seconds ago), or write a date (2026-12-24)"
        )
    raise ValueError(
        "not a valid time: the number is out of range for a Unix time in seconds or milliseconds"
    )
