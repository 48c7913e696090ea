"""When the slots of a schedule are. Pure: instants go in and come out, in microseconds since 1970.

CronSim reads the expressions as Debian's cron does, also where clocks change. A slot at a time of day that is
left out comes right after the change, and one at a time that comes twice is the first of both.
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
from tessera.schedules.models import Schedule

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_CHANGE: Final = timedelta(days=1)  # more than any change of clocks


class Times(Struct, frozen=True):
    """When slots are: by a cron expression and the clocks of a time zone, or every so many seconds since
    1970.
    """

    cron: str | None
    timezone: str
    every_seconds: int | None


def checked(times: Times) -> Times:
    """The same, or a refusal with what is wrong."""
    if (times.cron is None) == (times.every_seconds is None):
        raise InvalidRequest("cron: give either cron or every_seconds")
    try:
        _zone(times.timezone)
    except (ValueError, OSError, LookupError) as error:
        raise InvalidRequest("timezone: no such time zone: a name such as Europe/Berlin or UTC") from error
    if times.cron is None:
        return times
    cron_syntax.validate(times.cron)
    if next_slot(times, 0) is None:
        raise InvalidRequest("cron: no day is ever like this")
    return times


def next_slot(times: Times, after: int) -> int | None:
    """The first slot after an instant; None if there is none within 50 years."""
    return next(_slots(times, after), None)


def latest_slots(times: Times, after: int, until: int, most: int) -> list[int]:
    """The last slots after an instant and up to another one, at most so many, in order."""
    found = list(islice(takewhile(lambda slot: slot <= until, _slots(times, after)), most + 1))
    if len(found) <= most:
        return found
    start = max(after, _start_of_last(times, until, most))
    return list(deque(takewhile(lambda slot: slot <= until, _slots(times, start)), maxlen=most))


def described(schedule: Schedule) -> str:
    """When a schedule's slots are, in words."""
    if schedule.every_seconds is not None:
        return f"Every {_lasting(schedule.every_seconds)}"
    assert schedule.cron is not None
    said = cron_syntax.explained(schedule.cron)
    return f"{said}, {schedule.timezone}"


def _lasting(seconds: int) -> str:
    """A duration in words, such as 1 h 30 min."""
    parts: list[str] = []
    for unit, length in (("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1)):
        number, seconds = divmod(seconds, length)
        if number:
            parts.append(f"{number} {unit}")
    return " ".join(parts)


def _slots(times: Times, after: int) -> Iterator[int]:
    """All slots after an instant, in order."""
    if times.every_seconds is not None:
        every = times.every_seconds * SECOND_US
        slot = after - after % every
        while True:
            slot += every
            yield slot
    assert times.cron is not None
    start = (_EPOCH + timedelta(microseconds=after)).astimezone(_zone(times.timezone))
    for found in CronSim(cron_syntax.normalized(times.cron), start):
        slot = int(found.timestamp()) * SECOND_US
        if slot > after:  # in an hour that comes twice the first one of both is found
            yield slot


def _start_of_last(times: Times, until: int, most: int) -> int:
    """An instant before the last slots. CronSim reads a change of clocks differently when it goes back in
    time, so this is a place to begin at and no more.
    """
    if times.every_seconds is not None:
        return until - (most + 1) * times.every_seconds * SECOND_US
    assert times.cron is not None
    end = (_EPOCH + timedelta(microseconds=until)).astimezone(_zone(times.timezone))
    first = deque(islice(CronSim(cron_syntax.normalized(times.cron), end, reverse=True), most), maxlen=1)[0]
    return int((first - _CHANGE).timestamp()) * SECOND_US


def _zone(name: str) -> tzinfo:
    return UTC if name == "UTC" else ZoneInfo(name)
