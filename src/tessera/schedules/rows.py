"""What statements about schedules answer with."""

from __future__ import annotations

from tessera.core.rows import Row


class ScheduleRow(Row, frozen=True):
    """A schedule. Its instants are the wall clock's, not the store's."""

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
    """When the next slot of a queue's schedules is, and when one of them was last settled."""

    next_at: int | None
    settled_at: int | None


class ScheduleTask(Row, frozen=True):
    """An unfinished task of a schedule."""

    name: str
    task_id: str
