"""Request and response models for schedules."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import UNSET, Meta, UnsetType

from tessera.core import limits
from tessera.core.models import NULL, Answer, Document, Model, Name

Cron = Annotated[str, Meta(min_length=1, max_length=limits.CRON_CHARS_MAX)]
Zone = Annotated[str, Meta(min_length=1, max_length=limits.ZONE_CHARS_MAX)]
Every = Annotated[int, Meta(ge=1, le=limits.EVERY_SECONDS_MAX)]
Missed = Literal["none", "last", "all"]
Overlap = Literal["wait", "skip", "cancel", "allow"]


class DefineSchedule(Model, frozen=True):
    """Settings for a new or existing schedule.

    An omitted field keeps its current value, or gets the default if the schedule is new. A new schedule
    requires `task`, and either `cron` or `every_seconds`.
    """

    name: Name
    task: Document = NULL  # `enqueue` fields except `task_id` and `depends_on`; merged with the old
    cron: Cron | None = None  # minute, hour, day of month, month, day of week
    timezone: Zone | UnsetType = UNSET  # the time zone for `cron`; default: UTC
    every_seconds: Every | None = None  # aligned to the Unix epoch, so 3,600 runs on the hour
    missed: Missed | UnsetType = UNSET  # which missed slots still get a task; default: last
    overlap: Overlap | UnsetType = UNSET  # what to do if the previous task is unfinished; default: wait
    paused: bool | UnsetType = UNSET


class ScheduleRef(Model, frozen=True):
    """A request that identifies a schedule."""

    name: Name


class Schedule(Answer, frozen=True):
    """A schedule, with its next run time and the id of the last task it created."""

    name: str
    task: Document
    cron: str | None
    timezone: str
    every_seconds: int | None
    missed: str
    overlap: str
    paused: bool
    next_at: str | None
    """When the next task is due, or null while the schedule is paused."""
    last_task_id: str | None


class Schedules(Answer, frozen=True):
    """A page of schedules, sorted by name.

    `next` is the cursor of the next page, or null on the last page.
    """

    schedules: list[Schedule]
    """The schedules."""
    next: str | None
