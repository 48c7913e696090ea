"""Row types returned by the statements in `statements.sql`."""

from __future__ import annotations

from tessera.core.rows import Row


class ScheduleRow(Row, frozen=True):
    """A stored schedule.

    Its times are wall-clock times, which can jump back, unlike the timestamps of tasks and events.
    """

    name: str
    revision: int
    queue: int
    task: str
    cron: str | None
    timezone: str
    every_seconds: int | None
    missed: str
    overlap: str
    paused: int
    settled_at: int
    next_at: int | None
    last_task_id: str | None


class SlotClock(Row, frozen=True):
    """The next due time and the last processing time across a set of schedules."""

    next_at: int | None
    settled_at: int | None


class ScheduleTask(Row, frozen=True):
    """An unfinished task of a schedule."""

    name: str
    task_id: str
