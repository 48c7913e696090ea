"""Request and response models for schedules."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, UnsetType

from tessera.core.limits import DAY_SECONDS
from tessera.core.models import NULL, Answer, Document, Initial, Listing, Model, Name

CRON_CHARS_MAX: Final = 200
ZONE_CHARS_MAX: Final = 64
EVERY_SECONDS_MAX: Final = 366 * DAY_SECONDS

Cron = Annotated[str, Meta(min_length=1, max_length=CRON_CHARS_MAX)]
Zone = Annotated[str, Meta(min_length=1, max_length=ZONE_CHARS_MAX)]
Every = Annotated[int, Meta(ge=1, le=EVERY_SECONDS_MAX)]
Missed = Literal["none", "last", "all"]
Overlap = Literal["wait", "skip", "cancel", "allow"]


class DefineSchedule(Model, frozen=True):
    """Settings for a new or existing schedule.

    An omitted field keeps its current value, or gets the default if the schedule is new. A new schedule
    requires `task`, and either `cron` or `every_seconds`.
    """

    name: Name
    task: Document = NULL
    """The task to enqueue, with the fields of `enqueue` except `task_id` and dependencies. Omitted fields
    keep their values."""
    cron: Cron | None = None
    """A cron expression (minute hour day month weekday), such as "0 3 * * 1" for Mondays at 03:00."""
    timezone: Annotated[Zone, Initial("UTC")] | UnsetType = UNSET
    """The time zone of the cron expression, such as Europe/Berlin."""
    every_seconds: Every | None = None
    """A fixed interval, instead of `cron`. It is aligned to the Unix epoch, so 3,600 runs on the hour."""
    missed: Annotated[Missed, Initial("last")] | UnsetType = UNSET
    """Which missed runs to enqueue after downtime, when no service or worker was running. At most 100 are
    enqueued."""
    overlap: Annotated[Overlap, Initial("wait")] | UnsetType = UNSET
    """What to do if the previous task has not ended: wait for it, skip this run, cancel it, or allow both."""
    paused: Annotated[bool, Initial(False)] | UnsetType = UNSET
    """Whether the schedule is paused, so that no tasks are enqueued."""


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


class Schedules(Listing, frozen=True):
    """A page of schedules, sorted by name.

    `next` is the cursor of the next page, or null on the last page.
    """

    schedules: list[Schedule]
    """The schedules."""
    next: str | None
