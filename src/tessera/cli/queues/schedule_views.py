"""Views of schedules."""

from __future__ import annotations

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Renderable, view
from tessera.queue.schedules.slots import described


@view
def _render_schedule(answer: models.Schedule) -> Renderable:
    """Render one schedule as a table."""
    return _render_schedules(models.Schedules([answer], next=None))


@view
def _render_schedules(answer: models.Schedules) -> Renderable:
    """Render a row for each schedule."""
    rows = (
        (
            entry.name,
            described(entry),
            entry.task["queue"],
            entry.task["kind"],
            _next(entry),
            entry.last_task_id,
        )
        for entry in answer.schedules
    )
    columns = "schedule, when, queue, kind, next (UTC), latest task"
    return text_layout.table(
        columns, rows, none="No schedules yet. Create one: tessera schedules define --help"
    )


def _next(entry: models.Schedule) -> str:
    """Return the time of a schedule's next run, or "paused" or "never"."""
    if entry.paused:
        return "paused"
    return "never" if entry.next_at is None else text_layout.moment(entry.next_at)
