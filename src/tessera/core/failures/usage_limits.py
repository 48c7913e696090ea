"""Parse when a usage limit or a rate limit resets, from an agent program's message."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final
from zoneinfo import ZoneInfo

UNKNOWN_RESET_SECONDS: Final = 600.0  # the pause if the message has no reset time
_LONGEST_LIMIT: Final = timedelta(days=8)  # a weekly limit, and a day for time zones
_SHORTEST: Final = timedelta(seconds=1)
_JUST_PASSED: Final = timedelta(minutes=5)  # a reset time is rounded down, and clocks differ
_EPOCH: Final = re.compile(r"\|(\d{10})\b")
_PART: Final = re.compile(
    r"(\d{1,9}(?:\.\d+)?) ?(ms|milli(?=sec)|[dhms])(?:ays?|ours?|rs?|in(?:ute)?s?|s?ec(?:ond)?s?)?(?![a-z])",
    re.IGNORECASE,
)
_AFTER: Final = re.compile(
    rf"(?:try again|retry|resets?) (?:in|after) ((?:{_PART.pattern}[ ,]*(?:and )?)+)", re.IGNORECASE
)
_SECONDS: Final = {"d": 86_400, "h": 3_600, "m": 60, "s": 1, "ms": 0.001, "milli": 0.001}
_AT: Final = re.compile(
    r"(?:resets?|try again)(?: at| on)?\s+(?:(?P<month>[A-Z][a-z]{2})[a-z]* (?P<day>\d{1,2})(?:st|nd|rd|th)?"
    r"(?:,? (?P<year>\d{4}))?(?:,| at)*\s+)?(?P<hour>\d{1,2})(?::(?P<minute>\d\d))?\s?(?P<half>[ap]m)?"
    r"(?:\s\((?P<zone>[A-Za-z_+\-/0-9]+)\))?",
    re.IGNORECASE,
)
_UNIX_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")


def names_reset(message: str) -> bool:
    """Return True if a message says when a limit resets."""
    return any(each.search(message) for each in (_EPOCH, _AFTER, _AT))


def reset_of(message: str, now_us: int, local_zone: tzinfo | None = None) -> int | None:
    """Return a limit's reset time in microseconds since the epoch, or None if `message` has no usable one.

    Times without a zone are in `local_zone`, which defaults to the system's time zone.
    """
    now = (_UNIX_EPOCH + timedelta(microseconds=now_us)).astimezone(local_zone)
    reset = _epoch(message) or _after(message, now) or _at(message, now)
    if reset is None or not now < reset <= now + _LONGEST_LIMIT:
        return None
    return (reset - _UNIX_EPOCH) // timedelta(microseconds=1)


def _epoch(message: str) -> datetime | None:
    found = _EPOCH.search(message)
    return datetime.fromtimestamp(int(found[1]), UTC) if found else None


def _after(message: str, now: datetime) -> datetime | None:
    found = _AFTER.search(message)
    if found is None:
        return None
    seconds = sum(float(number) * _SECONDS[unit.lower()] for number, unit in _PART.findall(found[1]))
    return (
        now + max(_SHORTEST, timedelta(seconds=seconds))
        if seconds <= _LONGEST_LIMIT.total_seconds()
        else None
    )


def _at(message: str, now: datetime) -> datetime | None:
    found = _AT.search(message)
    if found is None or not (found["half"] or found["minute"]):
        return None
    local = now.astimezone(_zone(found["zone"]) or now.tzinfo)
    hour = int(found["hour"])
    if found["half"]:
        hour = hour % 12 + (12 if found["half"].lower() == "pm" else 0)
    try:
        reset = local.replace(hour=hour, minute=int(found["minute"] or 0), second=0, microsecond=0)
        if found["month"]:
            month = _MONTHS.index(found["month"].lower()) + 1
            reset = reset.replace(
                year=int(found["year"] or local.year), month=month, day=int(found["day"]), fold=0
            )
            return reset if found["year"] or reset > local else reset.replace(year=local.year + 1)
    except ValueError:
        return None
    return reset if reset > local - _JUST_PASSED else reset + timedelta(days=1)


def _zone(name: str | None) -> tzinfo | None:
    try:
        return ZoneInfo(name) if name else None
    except (ValueError, KeyError, OSError):  # the time zone database lacks it
        return None
