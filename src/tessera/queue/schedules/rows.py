"""Row types for schedules, returned by the statements in `statements.sql`."""

from __future__ import annotations

from tessera.core.rows import Row


class ScheduleRow(Row, frozen=True):
    """A stored schedule.

    Its timestamps follow the system clock, so they can go backwards if the clock is set back.
    """

    name: str
    revision: int
    queue: int
    task: str  # the JSON template of the tasks that it creates
    cron: str | None
    timezone: str
    every_seconds: int | None
    missed: str
    overlap: str
    paused: int
    settled_at: int  # the due times up to this one have been processed
    next_at: int | None
    last_task_id: str | None


class SlotClock(Row, frozen=True):
    """The earliest due time (`next_at`) and latest run (`settled_at`) among a set of schedules."""

    next_at: int | None
    settled_at: int | None


class ScheduleTask(Row, frozen=True):
    """An unfinished task of a schedule."""

    name: str
    task_id: str
