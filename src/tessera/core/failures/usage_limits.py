"""Recognize an agent program's message about a usage limit or a login, and parse when a limit resets."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo

from tessera.core.limits import SECOND_US

UNKNOWN_SECONDS: Final = 600.0  # the pause if the message has no reset time
LONGEST: Final = timedelta(days=8)  # a weekly limit, and a day for time zones
MESSAGE_CHARS_MAX: Final = 600  # a longer text is the agent discussing limits, not an error
# How the limit errors of Claude Code and Codex begin.
_BEGINNINGS: Final = (
    r"you(['\u2019]ve| have) (hit|reached) your .{0,40}(limit|budget|cap)|you hit your spend cap"
    r"|(you['\u2019]re|your (org|workspace) is) out of (extra usage|usage|credits)"
    r"|your seat type doesn['\u2019]t include (extra )?usage|your usage allocation has been disabled"
    r"|your group['\u2019]s usage limit is set to|\w{1,20} [\d.]{1,5} requires usage credits"
    r"|quota exceeded\. check your plan"
)
_LIMITED: Final = re.compile(
    rf"({_BEGINNINGS}|usage limit (reached|exceeded)|exceeded your current quota"
    r"|rate.?limit(_error|ed| reached| exceeded)|too many requests|out of (extra usage|credits)"
    r"|(error|status|code|http)\W{1,4}429\b)",
    re.IGNORECASE,
)
_PROGRAM_ERROR: Final = re.compile(
    rf"({_BEGINNINGS}|(claude )?(ai )?usage limit reached"
    r"|api error: .{0,20}(429|rate.?limit)|exceeded retry limit, last status: 429)",
    re.IGNORECASE,
)
_SUBSCRIPTION: Final = re.compile(
    r"You['\u2019]ve hit your (usage limit|.{0,20}limit \u00b7 resets)|Claude (AI )?usage limit reached"
)
_LOGIN: Final = re.compile(
    r".{0,40}\bPlease run /login|Invalid API key \u00b7 |Failed to authenticate\. API Error: 401"
    r"|Your access token could not be refreshed"
    r"|unexpected status 401|Missing environment variable|API Error: 401|Credit balance is too low"
)
_JUST_PASSED: Final = timedelta(minutes=5)  # a reset time is rounded down, and clocks differ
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
_UNIX_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")


class LimitSignal(NamedTuple):
    """An agent program's structured report that it has reached a usage limit or rate limit.

    `resets_at` is when the limit will be lifted. A time in the past or more than 8 days away is ignored, and
    the program's error text is searched for a time instead.
    """

    resets_at: float | None = None  # in seconds since the Unix epoch
    message: str = "usage limit reached"  # for a turn that has ended without an error message


class ProgramError(Exception):
    """The agent program failed. Carries the error message that it reported, such as a usage limit."""

    def __init__(self, message: str, limit: LimitSignal | None = None) -> None:
        super().__init__(message)
        self.limit = limit


def is_limit(answer: str) -> bool:
    """Return True if `answer` is a usage limit error instead of a real reply from the agent."""
    return len(answer) <= MESSAGE_CHARS_MAX and _PROGRAM_ERROR.match(answer) is not None


def is_subscription_limit(message: str) -> bool:
    """Return True if a message has the very words of a plan of Claude Code or Codex, and a reset time."""
    return bool(_SUBSCRIPTION.match(message)) and any(each.search(message) for each in (_EPOCH, _AFTER, _AT))


def lacks_login(line: str) -> bool:
    """Return True if an agent program's line says that it has no usable login."""
    return _LOGIN.match(line) is not None


def quotes_limit(output: str) -> bool:
    """Return True if a command's output contains an agent program's usage limit error."""
    return _PROGRAM_ERROR.search(output) is not None


def paused_until(error: str, signal: LimitSignal | None, now_us: int) -> int | None:
    """Return the reset time of the usage limit that caused `error`, in microseconds since the epoch.

    `signal` is the agent program's structured report of the limit, if it sent one. Its time takes precedence
    over a time parsed from `error`. Return None if neither indicates a usage limit.
    """
    if signal and signal.resets_at and 0 < signal.resets_at - now_us / SECOND_US <= LONGEST.total_seconds():
        return round(signal.resets_at * SECOND_US)
    limits = (limited_until(part, now_us) for part in (error, *error.splitlines()))
    return next(filter(None, limits), now_us + round(UNKNOWN_SECONDS * SECOND_US) if signal else None)


def limited_until(message: str, now_us: int, local_zone: tzinfo | None = None) -> int | None:
    """Parse a usage limit error, and return the limit's reset time in microseconds since the epoch.

    Return None if `message` is not such an error. If it has no usable time, assume ten minutes from now.
    Times without a zone are in `local_zone`, which defaults to the system's time zone.
    """
    if len(message) > MESSAGE_CHARS_MAX or not _LIMITED.search(message):
        return None
    return reset_of(message, now_us, local_zone) or now_us + round(UNKNOWN_SECONDS * SECOND_US)


def reset_of(message: str, now_us: int, local_zone: tzinfo | None = None) -> int | None:
    """Return the time that a usage limit error gives for its reset, or None if it has no usable one."""
    now = (_UNIX_EPOCH + timedelta(microseconds=now_us)).astimezone(local_zone)
    reset = _epoch(message) or _after(message, now) or _at(message, now)
    if reset is None or not now < reset <= now + LONGEST:
        return None
    return (reset - _UNIX_EPOCH) // timedelta(microseconds=1)


def _epoch(message: str) -> datetime | None:
    found = _EPOCH.search(message)
    return datetime.fromtimestamp(int(found[1]), UTC) if found else None


def _after(message: str, now: datetime) -> datetime | None:
    found = _AFTER.search(message)
    parts = _PART.findall(found[1]) if found else []
    seconds = sum(int(number) * _SECONDS[unit.lower()] for number, unit in parts)
    return now + timedelta(seconds=seconds) if seconds else None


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
