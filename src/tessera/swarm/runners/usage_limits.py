"""Whether an agent has stopped because its account may ask the model nothing more for now, and until when."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final
from zoneinfo import ZoneInfo

UNKNOWN_SECONDS: Final = 600.0  # when the program does not say when it may go on
LONGEST: Final = timedelta(days=8)  # a weekly limit, and a day for time zones
MESSAGE_CHARS_MAX: Final = 600  # longer texts are an agent's own words about limits
_LIMITED: Final = re.compile(
    r"(you(['\u2019]ve| have) (hit|reached) your .{0,40}limit|usage limit (reached|exceeded)"
    r"|rate.?limit(_error|ed| reached| exceeded)|too many requests|out of (extra usage|credits)"
    r"|(error|status|code|http)\W{1,4}429\b)",
    re.IGNORECASE,
)
_LAST_WORDS: Final = re.compile(
    r"(you(['\u2019]ve| have) (hit|reached) your .{0,40}limit|(claude )?(ai )?usage limit reached"
    r"|api error: .{0,20}(429|rate.?limit)|exceeded retry limit, last status: 429)",
    re.IGNORECASE,
)
_EPOCH: Final = re.compile(r"\|(\d{10})\b")
_AFTER: Final = re.compile(
    r"(?:try again|retry|resets?) (?:in|after) ((?:\d+ ?[a-z]+[ ,]*(?:and )?)+)", re.IGNORECASE
)
_PART: Final = re.compile(r"(\d+) ?(d|h|m|s)[a-z]*", re.IGNORECASE)
_SECONDS: Final = {"d": 86_400, "h": 3_600, "m": 60, "s": 1}
_AT: Final = re.compile(
    r"(?:resets?|try again)(?: at| on)?\s+(?:(?P<month>[A-Z][a-z]{2})[a-z]* (?P<day>\d{1,2})(?:st|nd|rd|th)?"
    r"(?:,? (?P<year>\d{4}))?(?:,| at)*\s+)?(?P<hour>\d{1,2})(?::(?P<minute>\d\d))?\s?(?P<half>[ap]m)?"
    r"(?:\s\((?P<zone>[A-Za-z_+\-/0-9]+)\))?",
    re.IGNORECASE,
)
_EPOCH_BEGIN: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")


def is_limit(answer: str) -> bool:
    """Whether last words are the program's own about a limit, and not the agent's about its work."""
    return len(answer) <= MESSAGE_CHARS_MAX and _LAST_WORDS.match(answer) is not None


def quotes_limit(printed: str) -> bool:
    """Whether an agent program's own words about a limit are among all that a command has printed."""
    return _LAST_WORDS.search(printed) is not None


def limited_until(said: str, now_us: int, here: tzinfo | None = None) -> int | None:
    """The instant from which the account may go on, by what the program said in the end. None if the message
    is about no limit. Times without a zone are in that of this machine, or `here`.
    """
    if len(said) > MESSAGE_CHARS_MAX or not _LIMITED.search(said):
        return None
    now = (_EPOCH_BEGIN + timedelta(microseconds=now_us)).astimezone(here)
    named = _epoch(said) or _after(said, now) or _at(said, now)
    if named is None or not now < named <= now + LONGEST:
        named = now + timedelta(seconds=UNKNOWN_SECONDS)
    return (named - _EPOCH_BEGIN) // timedelta(microseconds=1)


def _epoch(said: str) -> datetime | None:
    found = _EPOCH.search(said)
    return datetime.fromtimestamp(int(found[1]), UTC) if found else None


def _after(said: str, now: datetime) -> datetime | None:
    found = _AFTER.search(said)
    parts = _PART.findall(found[1]) if found else []
    seconds = sum(int(number) * _SECONDS[unit.lower()] for number, unit in parts)
    return now + timedelta(seconds=seconds) if seconds else None


def _at(said: str, now: datetime) -> datetime | None:
    found = _AT.search(said)
    if found is None or not (found["half"] or found["minute"]):
        return None
    here = now.astimezone(_zone(found["zone"]) or now.tzinfo)
    hour = int(found["hour"])
    if found["half"]:
        hour = hour % 12 + (12 if found["half"].lower() == "pm" else 0)
    try:
        named = here.replace(hour=hour, minute=int(found["minute"] or 0), second=0, microsecond=0)
        if found["month"]:
            month = _MONTHS.index(found["month"].lower()) + 1
            named = named.replace(
                year=int(found["year"] or here.year), month=month, day=int(found["day"]), fold=0
            )
            return named if found["year"] or named > here else named.replace(year=here.year + 1)
    except ValueError:
        return None
    return named if named > here else named + timedelta(days=1)


def _zone(name: str | None) -> tzinfo | None:
    try:
        return ZoneInfo(name) if name else None
    except (ValueError, OSError):  # this machine does not know it
        return None
