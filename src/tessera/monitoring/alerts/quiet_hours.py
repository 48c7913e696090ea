"""Daily quiet hours in a time zone."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final
from zoneinfo import ZoneInfo, available_timezones

from tessera.core.system.install_hints import how_to_install

HOURS: Final = "a time range, such as 22:00-07:00"
_HOURS: Final = re.compile(r"([01]?\d|2[0-4]):([0-5]\d)\s*-\s*([01]?\d|2[0-4]):([0-5]\d)", re.ASCII)
_DAY_MINUTES: Final = 24 * 60
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class DailyHours:
    """A daily time range, which may span midnight."""

    begin: int  # minutes after midnight
    end: int
    zone: ZoneInfo

    def __str__(self) -> str:
        begin, end = (f"{minutes // 60:02}:{minutes % 60:02}" for minutes in (self.begin, self.end))
        return f"{begin}-{end} {self.zone.key}"

    def contains(self, instant_us: int) -> bool:
        """Return True if a time, in microseconds since 1970, is within the range."""
        local = (_EPOCH + timedelta(microseconds=instant_us)).astimezone(self.zone)
        minute = local.hour * 60 + local.minute
        if self.begin < self.end:
            return self.begin <= minute < self.end
        return minute >= self.begin or minute < self.end


def daily_hours(text: str, zone: ZoneInfo) -> DailyHours:
    """Parse a range such as `22:00-07:00`. Raise `ValueError` if it is invalid."""
    match = _HOURS.fullmatch(text.strip())
    if match is None:
        raise ValueError(f"invalid quiet hours: expected {HOURS}")
    begin = int(match[1]) * 60 + int(match[2])
    end = int(match[3]) * 60 + int(match[4])
    if max(begin, end) > _DAY_MINUTES or begin % _DAY_MINUTES == end % _DAY_MINUTES:
        raise ValueError("quiet hours need two different times, each between 00:00 and 24:00")
    return DailyHours(begin % _DAY_MINUTES, end % _DAY_MINUTES, zone)


def time_zone(name: str) -> ZoneInfo:
    """Return the time zone with an IANA name. Raise `ValueError` if it is unknown."""
    known = available_timezones()
    if name in known:
        return ZoneInfo(name)
    if not known:
        raise ValueError(f"no time zone database is installed: {how_to_install('tzdata')}")
    raise ValueError("unknown time zone: expected an IANA name, such as Europe/Berlin or UTC")
