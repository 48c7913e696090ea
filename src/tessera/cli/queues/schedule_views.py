"""Views of schedules."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Shown
from tessera.schedules.slots import described


def schedule(answer: models.Schedule) -> Shown:
    """One schedule as a list of one."""
    return schedules(models.Schedules([answer], next=None))


def schedules(answer: models.Schedules) -> Shown:
    """A line for each schedule."""
    rows = (
        (one.name, described(one), one.task["queue"], one.task["kind"], _next(one), one.last_task_id)
        for one in answer.schedules
    )
    columns = "schedule, when, queue, kind, next (UTC), latest task"
    return text_layout.table(
        columns, rows, none="Nothing here. Make a schedule: tessera schedules define --help"
    )


def _next(one: models.Schedule) -> str:
    """When the next task is due. A schedule that was removed makes none."""
    if one.paused:
        return "paused"
    return "never" if one.next_at is None else text_layout.moment(one.next_at)


VIEWS: Final[Mapping[type[Any], Callable[[Any], Shown]]] = {
    models.Schedule: schedule,
    models.Schedules: schedules,
}
