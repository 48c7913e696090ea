"""`Tessera` methods for schedules.

A schedule enqueues a task by cron expression or interval. The class is a mixin of `Tessera`, whose `_call`
runs the named operation with the given fields.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Unpack

from tessera import models
from tessera.api.task_arguments import with_brief
from tessera.api.typed_arguments import ScheduleSettings


class ScheduleMethods:
    """The methods of `Tessera` for recurring tasks."""

    _call: Callable[..., Any]
    _all_pages: Callable[..., Any]

    # Schedules

    def define_schedule(self, name: str, **settings: Unpack[ScheduleSettings]) -> models.Schedule:
        """Create a schedule that enqueues a recurring task, or update the given settings.

        A new schedule needs `task` and either `cron` or `every_seconds`. Requires admin permission.

        Args:
            name: The schedule's name.
            **settings: Any of the following.
                task: The task to enqueue, with the fields of `enqueue` except `task_id` and dependencies.
                    Omitted fields keep their values.
                cron: A cron expression (minute hour day month weekday), such as "0 3 * * 1" for Mondays at
                    03:00.
                timezone: The time zone of the cron expression, such as Europe/Berlin. Default: "UTC".
                every_seconds: A fixed interval, instead of `cron`. It is aligned to the Unix epoch, so 3,600
                    runs on the hour. From 1 to 31622400 (366 days).
                missed: Which missed runs to enqueue after downtime, when no service or worker was running. At
                    most 100 are enqueued. One of "all", "last", "none". Default: "last".
                overlap: What to do if the previous task has not ended: wait for it, skip this run, cancel it,
                    or allow both. One of "allow", "cancel", "skip", "wait". Default: "wait".
                paused: Whether the schedule is paused, so that no tasks are enqueued. Default: False.

        Returns:
            The schedule, with its next run time in `next_at`.

        Raises:
            NotFound: The task's queue does not exist.

        Example:
            task = {"queue": "reports", "kind": "weekly", "brief": {}}
            store.define_schedule("weekly-report", task=task, cron="0 3 * * 1")
        """
        if "task" in settings:
            settings["task"] = with_brief(settings["task"])
        return self._call("define_schedule", name=name, **settings)

    def pause_schedule(self, name: str) -> models.Schedule:
        """Stop a schedule from enqueuing tasks until it is resumed. Requires admin permission.

        Args:
            name: The schedule's name.

        Returns:
            The paused schedule.

        Raises:
            NotFound: The schedule does not exist.
        """
        return self._call("define_schedule", name=name, paused=True)

    def resume_schedule(self, name: str) -> models.Schedule:
        """Resume a paused schedule at its next run time. Runs missed during the pause are skipped.

        Requires admin permission.

        Args:
            name: The schedule's name.

        Returns:
            The resumed schedule.

        Raises:
            NotFound: The schedule does not exist.
        """
        return self._call("define_schedule", name=name, paused=False)

    def schedules(self) -> list[models.Schedule]:
        """List all schedules.

        Returns:
            The schedules, sorted by name, each with its next run time and latest task.
        """
        return self._all_pages("schedules")

    def schedules_page(self, *, limit: int = 100, after: str | None = None) -> models.Schedules:
        """List one page of schedules, sorted by name.

        Args:
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `schedules` and the `next` cursor, which is None on the last page.
        """
        return self._call("schedules", limit=limit, after=after)

    def run_schedule(self, name: str) -> str:
        """Enqueue a schedule's task now, in addition to its regular runs. Requires admin permission.

        Args:
            name: The schedule's name.

        Returns:
            The new task's id. If `overlap` is "skip" and the previous task has not ended, nothing is enqueued
            and the previous task's id is returned.

        Raises:
            NotFound: The schedule does not exist.
        """
        return self._call("run_schedule", name=name).task_id

    def remove_schedule(self, name: str) -> models.Schedule:
        """Delete a schedule. Tasks that it has already enqueued are kept. Requires admin permission.

        Args:
            name: The schedule's name.

        Returns:
            The deleted schedule.

        Raises:
            NotFound: The schedule does not exist.
        """
        return self._call("remove_schedule", name=name)
