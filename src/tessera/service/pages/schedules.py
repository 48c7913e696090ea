"""`/admin/schedules`: when tasks are due again and again, and what an operator does about that."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec import Raw

from tessera import models
from tessera.core.canonical_json import strict_json
from tessera.core.errors import InvalidRequest
from tessera.core.limits import SCHEDULES_SHOWN_MAX
from tessera.core.timestamps import rfc3339
from tessera.schedules.slots import described
from tessera.service.answers import Answer
from tessera.service.pages.templates_rendering import path_of
from tessera.service.pages.trouble import Watch
from tessera.service.pages.visit import PageActions, Visit, elsewhere, refuse_fields


class SchedulePages:
    """The list of schedules, and its buttons."""

    def __init__(self, desk: PageActions, watch: Watch) -> None:
        self._desk, self._watch = desk, watch

    async def show(self, visit: Visit) -> Answer:
        """A page of schedules, and a form for a new one."""
        refuse_fields(visit.fields, "after")
        ask = {"limit": str(SCHEDULES_SHOWN_MAX), "after": visit.fields.get("after") or ""}
        found: models.Schedules = await self._desk.look(
            visit, "schedules", models.convert(ask, models.ListNames)
        )
        rows = [(one, described(one), msgspec.json.decode(one.task)) for one in found.schedules]
        following = None if found.next is None else path_of("admin", "schedules", after=found.next)
        return await self._watch.page(
            visit,
            "schedules.html",
            rows=rows,
            following=following,
            now=rfc3339(self._desk.runtime.now_us()),
        )

    async def define(self, visit: Visit) -> Answer:
        """Make the schedule of the form."""
        try:
            brief = Raw(strict_json(msgspec.json.decode(visit.told("brief") or "{}")))
        except msgspec.MsgspecError as error:
            raise InvalidRequest("brief: must be a JSON object") from error
        task = {"queue": visit.told("queue"), "kind": visit.told("kind"), "brief": brief}
        fields: dict[str, Any] = {
            "name": visit.told("name"),
            "task": task,
            "cron": visit.told("cron"),
            "timezone": visit.told("timezone") or "UTC",
        }
        ask = models.decode(msgspec.json.encode(fields), models.DefineSchedule)
        await self._desk.act(visit, "define_schedule", ask)
        return elsewhere("/admin/schedules")

    async def pause(self, visit: Visit) -> Answer:
        """Make no tasks by it."""
        return await self._set_paused(visit, paused=True)

    async def resume(self, visit: Visit) -> Answer:
        """Go on with the next slot."""
        return await self._set_paused(visit, paused=False)

    async def run(self, visit: Visit) -> Answer:
        """Make its task now, and show that."""
        made: models.Enqueued = await self._desk.act(visit, "run_schedule", _named(visit))
        return elsewhere(path_of("admin", "tasks", made.task_id))

    async def remove(self, visit: Visit) -> Answer:
        """Make no more tasks by it."""
        await self._desk.act(visit, "remove_schedule", _named(visit))
        return elsewhere("/admin/schedules")

    async def _set_paused(self, visit: Visit, *, paused: bool) -> Answer:
        ask = models.DefineSchedule(name=_named(visit).name, paused=paused)
        await self._desk.act(visit, "define_schedule", ask)
        return elsewhere("/admin/schedules")


def _named(visit: Visit) -> models.ScheduleRef:
    return models.convert({"name": visit.named["name"]}, models.ScheduleRef)
