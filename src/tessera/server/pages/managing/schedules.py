"""The page for recurring tasks, at `/admin/schedules`."""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Raw

from tessera import models
from tessera.core.canonical_json import strict_json
from tessera.core.errors import InvalidRequest
from tessera.queue.schedules.slots import described
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageRequest, check_query, redirect
from tessera.server.pages.rendering import path_of

SCHEDULES_SHOWN_MAX: Final = 100  # per page of /admin


class SchedulePages(Handlers):
    """Handlers for listing and changing schedules."""

    async def show(self, request: PageRequest) -> Response:
        """Show a page of schedules and the form for adding one."""
        check_query(request.fields, "after")
        params = {"limit": str(SCHEDULES_SHOWN_MAX), "after": request.fields.get("after") or ""}
        found: models.Schedules = await self._actions.read(
            request, "schedules", models.convert(params, models.ListNames)
        )
        rows = [
            (schedule, described(schedule), msgspec.json.decode(schedule.task))
            for schedule in found.schedules
        ]
        next_page = None if found.next is None else path_of("admin", "schedules", after=found.next)
        return await self._attention.page(
            request,
            "schedules.html",
            rows=rows,
            next_page=next_page,
        )

    async def define(self, request: PageRequest) -> Response:
        """Create or update a schedule from the form."""
        try:
            brief = Raw(strict_json(msgspec.json.decode(request.form_value("brief") or "{}")))
        except msgspec.MsgspecError as error:
            raise InvalidRequest("brief: the task's input must be a JSON object") from error
        task = {"queue": request.form_value("queue"), "kind": request.form_value("kind"), "brief": brief}
        fields = {
            "name": request.form_value("name"),
            "task": task,
            "cron": request.form_value("cron"),
            "timezone": request.form_value("timezone") or "UTC",
        }
        params = models.decode(msgspec.json.encode(fields), models.DefineSchedule)
        await self._actions.write(request, "define_schedule", params)
        return redirect("/admin/schedules")

    async def run(self, request: PageRequest) -> Response:
        """Enqueue a schedule's task now, and redirect to the new task's page."""
        enqueued: models.Enqueued = await self._actions.write(request, "run_schedule", _schedule_ref(request))
        return redirect(path_of("admin", "tasks", enqueued.task_id))

    async def remove(self, request: PageRequest) -> Response:
        """Remove a schedule."""
        await self._actions.write(request, "remove_schedule", _schedule_ref(request))
        return redirect("/admin/schedules")

    async def set_paused(self, request: PageRequest, *, paused: bool) -> Response:
        """Pause a schedule, or resume it from the next time that it is due."""
        params = models.DefineSchedule(name=_schedule_ref(request).name, paused=paused)
        await self._actions.write(request, "define_schedule", params)
        return redirect("/admin/schedules")


def _schedule_ref(request: PageRequest) -> models.ScheduleRef:
    return models.convert(request.path_params, models.ScheduleRef)
