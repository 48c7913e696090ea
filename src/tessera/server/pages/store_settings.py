"""The pages that edit a store's settings: limits, schedules and retention periods."""

from __future__ import annotations

from typing import Any, Final

import msgspec
from msgspec import Raw

from tessera import models
from tessera.core.canonical_json import strict_json
from tessera.core.errors import InvalidRequest
from tessera.core.models import Nothing
from tessera.core.time_parsing import seconds
from tessera.queue.schedules.slots import described
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageRequest, check_query, redirect
from tessera.server.pages.rendering import path_of

_SCOPE_FIELDS: Final = ("kind", "resource")
SCHEDULES_SHOWN_MAX: Final = 100  # per page of /admin
SORTS = ("tasks", "outputs", "transcripts", "events", "items", "records", "objects")


class LimitPages(Handlers):
    """Handlers for viewing and changing a queue's limits."""

    async def show(self, request: PageRequest) -> Response:
        """Show a queue's limits, how much of each is in use, any pauses, and how many tasks are held back."""
        check_query(request.fields, "after")
        params = request.path_params | request.fields
        limits: models.Limits = await self._actions.read(
            request, "limits", models.convert(params, models.AskLimits)
        )
        shared = limits.shared
        if request.caller.admin and request.caller.queues is None:  # include those that no task uses yet
            everywhere = await self._actions.read(request, "shared_limits", models.AskSharedLimits(limit=1))
            shared = everywhere.limits
        path = ("admin", "queues", limits.queue, "limits")
        next_page = None if limits.next is None else path_of(*path, after=limits.next)
        return await self._attention.page(
            request, "limits.html", found=limits, shared=shared, next_page=next_page, this=path_of(*path)
        )

    async def define(self, request: PageRequest) -> Response:
        """Set a concurrency or rate limit from the submitted form, for one queue or across all queues.

        A number that is left blank means unlimited.
        """
        numbers = {
            name: _number(request, name)
            for name in ("at_once", "per_minute", "tokens_per_minute")
            if request.form_value(name)
        }
        if not request.form_value("all_queues"):
            if "tokens_per_minute" in numbers:
                raise InvalidRequest("to limit tokens, enter a resource and share it with all queues")
            await self._actions.write(
                request, "define_limit", _params_from_form(request, models.DefineLimit, **numbers)
            )
        elif request.form_value("kind").strip() or not (resource := request.form_value("resource").strip()):
            raise InvalidRequest(
                "to set a limit across all queues, enter a resource (such as provider:openai) "
                "and leave the task kind blank"
            )
        else:
            # Saved even if all numbers are blank, because it also makes a pause apply to all queues.
            params = models.decode(strict_json({"resource": resource, **numbers}), models.DefineSharedLimit)
            await self._actions.write(request, "define_shared_limit", params)
        return redirect(path_of("admin", "queues", request.path_params["queue"], "limits"))

    async def unshare(self, request: PageRequest) -> Response:
        """Remove a resource's cross-queue limit. The submitted form names the resource."""
        params = models.convert({"resource": request.form_value("resource")}, models.SharedLimitRef)
        await self._actions.write(request, "remove_shared_limit", params)
        return redirect(path_of("admin", "queues", request.path_params["queue"], "limits"))

    async def pause(self, request: PageRequest) -> Response:
        """Pause a queue, task kind or resource for the duration in the form.

        A duration of 0 ends the pause.
        """
        try:
            pause = seconds(request.form_value("duration"))
        except ValueError as error:
            raise InvalidRequest(f"duration: {error}") from error
        params = _params_from_form(request, models.PauseStarts, seconds=pause)
        await self._actions.write(request, "pause_starts", params)
        return redirect(path_of("admin", "queues", request.path_params["queue"], "limits"))


def _params_from_form(request: PageRequest, model: Any, **fields: object) -> Any:
    """Build an operation's parameters from the URL path, the form and `fields`.

    The path supplies the queue. The form may supply a task kind or a resource.
    """
    scope = {name: value for name in _SCOPE_FIELDS if (value := request.form_value(name).strip())}
    return models.decode(strict_json({**request.path_params, **scope, **fields}), model)


def _number(request: PageRequest, name: str) -> int:
    value = request.form_value(name)
    if not value.isascii() or not value.isdigit() or len(value) > 9:
        raise InvalidRequest(f"{name}: must be a whole number")
    return int(value)


class SchedulePages(Handlers):
    """Handlers for listing and changing schedules."""

    async def show(self, request: PageRequest) -> Response:
        """Show a page of schedules and the form for adding one."""
        check_query(request.fields, "after")
        params = {"limit": str(SCHEDULES_SHOWN_MAX), "after": request.fields.get("after") or ""}
        page: models.Schedules = await self._actions.read(
            request, "schedules", models.convert(params, models.ListNames)
        )
        rows = [
            (schedule, described(schedule), msgspec.json.decode(schedule.task)) for schedule in page.schedules
        ]
        next_page = None if page.next is None else path_of("admin", "schedules", after=page.next)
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


class RetentionPage(Handlers):
    """Handlers for viewing and changing retention periods."""

    async def show(self, request: PageRequest) -> Response:
        """List the retention periods. If the query string proposes a period, preview what it would delete."""
        check_query(request.fields, "what", "name", "days", "did")
        retention: models.Retention = await self._actions.read(request, "retention", Nothing())
        proposed = {
            name: request.fields[name] for name in ("what", "name", "days") if request.fields.get(name)
        }
        preview: models.Expired | None = None
        if proposed:
            preview = await self._actions.read(
                request, "expired", models.convert(proposed, models.AskExpired)
            )
        return await self._attention.page(
            request,
            "retention.html",
            retention=retention,
            preview=preview,
            sorts=SORTS,
            given=proposed,
            did=request.fields.get("did"),
        )

    async def set(self, request: PageRequest) -> Response:
        """Set the retention period that was previewed."""
        fields = {name: request.form_value(name) for name in ("what", "name", "days")}
        await self._actions.write(request, "set_retention", models.convert(fields, models.SetRetention))
        return redirect(path_of("admin", "retention", did="set"))

    async def drop(self, request: PageRequest) -> Response:
        """Remove a retention period, so that the data is kept indefinitely."""
        fields = {name: request.form_value(name) for name in ("what", "name")}
        await self._actions.write(request, "set_retention", models.convert(fields, models.SetRetention))
        return redirect(path_of("admin", "retention", did="dropped"))
