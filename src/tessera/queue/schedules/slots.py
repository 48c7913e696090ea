"""Compute a schedule's slots: the times at which it is due. All times are microseconds since the Unix epoch.

Cron expressions are evaluated with the CronSim library. It follows Debian's cron, including at daylight
saving changes. A slot in a skipped hour runs right after the change. A slot in a repeated hour runs only the
first time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, tzinfo
from itertools import islice, takewhile
from typing import Final
from zoneinfo import ZoneInfo

from cronsim import CronSim
from msgspec import Struct

from tessera.core import cron_syntax
from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.timestamps import format_duration
from tessera.queue.schedules.models import Schedule

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_CLOCK_SHIFT_MAX: Final = timedelta(days=1)  # longer than any daylight saving shift


class Times(Struct, frozen=True):
    """A schedule's timing: a cron expression in a time zone, or an interval aligned to the Unix epoch."""

    cron: str | None
    timezone: str
    every_seconds: int | None


def checked(times: Times) -> Times:
    """Return `times` unchanged, or raise `InvalidRequest` if it is invalid."""
    if (times.cron is None) == (times.every_seconds is None):
        raise InvalidRequest("cron: specify either a cron expression or `every_seconds`, but not both")
    try:
        _zone(times.timezone)
    except (ValueError, OSError, LookupError) as error:
        raise InvalidRequest(
            "timezone: unknown time zone: use a name such as Europe/Berlin or UTC"
        ) from error
    if times.cron is None:
        return times
    cron_syntax.validate(times.cron)
    if next_slot(times, 0) is None:
        raise InvalidRequest("cron: the expression never matches a date")
    return times


def next_slot(times: Times, after: int) -> int | None:
    """Return the first scheduled time later than `after`, or None if there is none within 50 years."""
    return next(_slots(times, after), None)


def latest_slots(times: Times, after: int, until: int, most: int) -> list[int]:
    """Return the scheduled times later than `after` and no later than `until`, oldest first.

    If there are more than `most`, return only the latest `most` times.
    """
    slots = list(islice(takewhile(lambda slot: slot <= until, _slots(times, after)), most + 1))
    if len(slots) <= most:
        return slots
    start = max(after, _start_of_last(times, until, most))
    return list(deque(takewhile(lambda slot: slot <= until, _slots(times, start)), maxlen=most))


def described(schedule: Schedule) -> str:
    """Describe a schedule's timing in English."""
    if schedule.every_seconds is not None:
        return f"Every {format_duration(schedule.every_seconds)}"
    assert schedule.cron is not None
    description = cron_syntax.explained(schedule.cron)
    return f"{description}, {schedule.timezone}"


def _slots(times: Times, after: int) -> Iterator[int]:
    """Yield all scheduled times later than `after`, in order."""
    if times.every_seconds is not None:
        every = times.every_seconds * SECOND_US
        slot = after - after % every
        while True:
            slot += every
            yield slot
    assert times.cron is not None
    start = (_EPOCH + timedelta(microseconds=after)).astimezone(_zone(times.timezone))
    for moment in CronSim(cron_syntax.normalized(times.cron), start):
        slot = int(moment.timestamp()) * SECOND_US
        if slot > after:  # in a repeated hour, CronSim returns the first occurrence
            yield slot


def _start_of_last(times: Times, until: int, most: int) -> int:
    """Return a timestamp early enough to cover the schedule's last `most` runs before `until`.

    For a cron expression, the result includes a day's margin for daylight saving changes.
    """
    if times.every_seconds is not None:
        return until - (most + 1) * times.every_seconds * SECOND_US
    assert times.cron is not None
    end = (_EPOCH + timedelta(microseconds=until)).astimezone(_zone(times.timezone))
    first = deque(islice(CronSim(cron_syntax.normalized(times.cron), end, reverse=True), most), maxlen=1)[0]
    return int((first - _CLOCK_SHIFT_MAX).timestamp()) * SECOND_US


def _zone(name: str) -> tzinfo:
    return UTC if name == "UTC" else ZoneInfo(name)
