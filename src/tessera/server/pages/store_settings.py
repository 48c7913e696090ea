"""The pages that edit a store's settings: limits, schedules and retention periods.

A page has either the form for a new setting or, with the query parameter `edit`, that form with the present
values of an existing one. Only the latter replaces anything.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final, TypeVar

import msgspec
from msgspec.structs import asdict, replace

from tessera import models
from tessera.access.grants import Caller
from tessera.access.guard import Guarded
from tessera.core.canonical_json import strict_json
from tessera.core.documents.exact_json import document
from tessera.core.errors import InvalidRequest, InvalidState
from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.core.time_parsing import seconds
from tessera.queue.limits import queue_limits
from tessera.queue.schedules import schedules
from tessera.queue.schedules.slots import described
from tessera.retention import periods
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageRequest, check_query, done
from tessera.server.pages.rendering import path_of
from tessera.server.pages.task_pages.task_edits import editable_json, is_changed
from tessera.storage.port import Transaction

_SCOPE_FIELDS: Final = ("kind", "resource")
_LIMIT_FIELDS: Final = ("at_once", "per_minute", "tokens_per_minute")
_SCHEDULE: Final = Guarded(schedules.schedule, None)
SCHEDULES_SHOWN_MAX: Final = 100  # per page of /admin
SORTS = ("tasks", "outputs", "transcripts", "events", "items", "records", "objects")
NewLimit = TypeVar("NewLimit", models.DefineLimit, models.DefineSharedLimit)


class LimitPages(Handlers):
    """Handlers for viewing and changing a queue's limits."""

    async def show(self, request: PageRequest) -> Response:
        """Show a queue's limits, how much of each is in use, any pauses, and how many tasks are held back."""
        check_query(request.fields, "after", "edit")
        params = request.path_params | {
            name: request.fields[name] for name in request.fields.keys() - {"edit"}
        }
        limits: models.Limits = await self._actions.read(
            request, "limits", models.convert(params, models.AskLimits)
        )
        shared = limits.shared
        if request.caller.admin and request.caller.queues is None:  # include those that no task uses yet
            everywhere = await self._actions.read(request, "shared_limits", models.AskSharedLimits(limit=1))
            shared = everywhere.limits
        path = ("admin", "queues", limits.queue, "limits")
        next_page = None if limits.next is None else path_of(*path, after=limits.next)
        rows = {f"queue {item.kind or ''} {item.resource or ''}": asdict(item) for item in limits.limits}
        rows |= {f"shared {item.resource}": asdict(item) | {"is_shared": True} for item in shared}
        return await self._attention.page(
            request,
            "limits.html",
            found=limits,
            rows=rows,
            edited=rows.get(request.fields.get("edit", "")),
            next_page=next_page,
            this=path_of(*path),
        )

    async def define(self, request: PageRequest) -> Response:
        """Set a concurrency or rate limit from the submitted form, for one queue or across all queues.

        A number that is left blank means unlimited.
        """
        numbers = {name: _number(request, name) for name in _LIMIT_FIELDS if request.form_value(name)}
        if not request.form_value("all_queues"):
            if "tokens_per_minute" in numbers:
                raise InvalidRequest("to limit tokens, enter a resource and share it with all queues")
            if not (numbers or request.form_value("edit")):
                raise InvalidRequest("enter the number of concurrent tasks, the starts per minute, or both")
            limit = _params_from_form(request, models.DefineLimit, **numbers)
            saved = await self._actions.write_prepared(
                request, "define_limit", limit, partial(_limit, request)
            )
            return _to_limits(
                request, "Limit saved." if saved.at_once or saved.per_minute else "Limit removed."
            )
        if request.form_value("kind").strip() or not (resource := request.form_value("resource").strip()):
            raise InvalidRequest(
                "to set a limit across all queues, enter a resource (such as provider:openai) "
                "and leave the task kind blank"
            )
        # Saved even if all numbers are blank, because it also makes a pause apply to all queues.
        params = models.decode(strict_json({"resource": resource, **numbers}), models.DefineSharedLimit)
        await self._actions.write_prepared(
            request, "define_shared_limit", params, partial(_shared_limit, request)
        )
        return _to_limits(request, "Limit saved.")

    async def unshare(self, request: PageRequest) -> Response:
        """Remove a resource's cross-queue limit. The submitted form names the resource."""
        params = models.convert({"resource": request.form_value("resource")}, models.SharedLimitRef)
        await self._actions.write(request, "remove_shared_limit", params)
        return _to_limits(request, "Limit removed.")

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
        return _to_limits(request, "Paused." if pause else "Resumed.")


def _to_limits(request: PageRequest, result: str) -> Response:
    return done(request, path_of("admin", "queues", request.path_params["queue"], "limits"), result)


def _limit(
    request: PageRequest, tx: Transaction, runtime: Runtime, caller: Caller, new: models.DefineLimit
) -> models.DefineLimit:
    stored = queue_limits.limits(tx, runtime, caller, models.AskLimits(new.queue, limit=1)).limits
    return _merged(
        request, new, [item for item in stored if (item.kind, item.resource) == (new.kind, new.resource)]
    )


def _shared_limit(
    request: PageRequest, tx: Transaction, runtime: Runtime, caller: Caller, new: models.DefineSharedLimit
) -> models.DefineSharedLimit:
    stored = queue_limits.shared_limits(tx, runtime, caller, models.AskSharedLimits(limit=1)).limits
    return _merged(request, new, [item for item in stored if item.resource == new.resource])


def _merged(request: PageRequest, new: NewLimit, stored: list[Any]) -> NewLimit:
    """Return the form's limit with the numbers of the stored limit for the same tasks.

    An edit replaces the numbers that the user has changed. A new limit must not conflict with any.
    """
    kept = {
        name: number for item in stored for name in _LIMIT_FIELDS if (number := getattr(item, name, None))
    }
    if request.form_value("edit"):
        return replace(new, **{name: kept.get(name) for name in _LIMIT_FIELDS if request.is_untouched(name)})
    for name, number in kept.items():
        if getattr(new, name) not in (None, number):
            raise InvalidState(f"{name}: already limited to {number:,}; use Edit to change that limit")
    return replace(new, **kept)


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
        """Show a page of schedules and the form for adding or editing one."""
        check_query(request.fields, "after", "edit")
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
            after=request.fields.get("after"),
            edited=await self._present(request, request.fields["edit"]) if "edit" in request.fields else {},
            next_page=next_page,
        )

    async def _present(self, request: PageRequest, name: str) -> dict[str, str]:
        """Return the form's values for an existing schedule."""
        ref = models.convert({"name": name}, models.ScheduleRef)
        stored: models.Schedule = await self._actions.read(request, _SCHEDULE, ref)
        task = msgspec.json.decode(stored.task, type=dict[str, msgspec.Raw])
        timing = {"cron": stored.cron} if stored.cron else {"every_seconds": str(stored.every_seconds)}
        return {
            "name": name,
            **timing,
            "timezone": stored.timezone,
            **{field: msgspec.json.decode(task.get(field, b'""')) for field in ("queue", "kind")},
            "brief": editable_json(bytes(task.get("brief", b"{}"))),
        }

    async def define(self, request: PageRequest) -> Response:
        """Create or update a schedule from the form."""
        name = request.required_text("name")
        present = await self._present(request, name) if request.form_value("edit") else {}
        untouched = set(filter(request.is_untouched, request.form)) if present else set()
        task: dict[str, object] = {
            field: request.required_text(field) for field in ("queue", "kind") if field not in untouched
        }
        brief = request.form_text("brief") or "{}"
        if "brief" not in untouched and is_changed("brief", brief, present.get("brief", "")):
            try:
                task["brief"] = document(brief)
            except (ValueError, InvalidRequest) as error:
                raise InvalidRequest(f"brief: {error}") from error
        fields: dict[str, object] = {
            "name": name,
            "task": task,
            "timezone": request.form_text("timezone") or "UTC",
        }
        if "every_seconds" in request.form:
            fields["every_seconds"] = _number(request, "every_seconds")
        else:
            fields["cron"] = request.required_text("cron")
        body = strict_json({field: value for field, value in fields.items() if field not in untouched})
        params = models.decode(body, models.DefineSchedule)
        await self._actions.save(request, "define_schedule", params, _new_schedule)
        return done(request, "/admin/schedules", "Schedule saved.")

    async def run(self, request: PageRequest) -> Response:
        """Enqueue a schedule's task now, and redirect to the new task's page."""
        enqueued: models.Enqueued = await self._actions.write(request, "run_schedule", _schedule_ref(request))
        is_new = not isinstance(enqueued, models.EnqueuedBefore)
        result = "The schedule's task was added." if is_new else "Skipped, because this task has not ended."
        return done(request, path_of("admin", "tasks", enqueued.task_id), result)

    async def remove(self, request: PageRequest) -> Response:
        """Remove a schedule."""
        await self._actions.write(request, "remove_schedule", _schedule_ref(request))
        return done(request, "/admin/schedules", "Schedule removed.")

    async def set_paused(self, request: PageRequest, *, paused: bool) -> Response:
        """Pause a schedule, or resume it from the next time that it is due."""
        params = models.DefineSchedule(name=_schedule_ref(request).name, paused=paused)
        await self._actions.write(request, "define_schedule", params)
        return done(request, "/admin/schedules", "Schedule paused." if paused else "Schedule resumed.")


def _new_schedule(
    tx: Transaction, runtime: Runtime, caller: Caller, new: models.DefineSchedule
) -> models.DefineSchedule:
    if tx.one("schedule_named", name=new.name):
        raise InvalidState(f"name: the schedule {new.name} already exists; choose another name, or edit it")
    return new


def _schedule_ref(request: PageRequest) -> models.ScheduleRef:
    return models.convert(request.path_params, models.ScheduleRef)


class RetentionPage(Handlers):
    """Handlers for viewing and changing retention periods."""

    async def show(self, request: PageRequest) -> Response:
        """List the retention periods. If the query string proposes a period, preview what it would delete."""
        check_query(request.fields, "what", "name", "days")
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
            replaced=preview and _period(retention, preview.what, preview.name),
        )

    async def set(self, request: PageRequest) -> Response:
        """Set the retention period that was previewed."""
        fields = {name: request.form_value(name) for name in ("what", "name", "days")}
        params = models.convert(fields, models.SetRetention)
        await self._actions.write_prepared(request, "set_retention", params, partial(_as_previewed, request))
        return done(
            request, "/admin/retention", "Retention period saved. Older data will be deleted gradually."
        )

    async def drop(self, request: PageRequest) -> Response:
        """Remove a retention period, so that the data is kept indefinitely."""
        fields = {name: request.form_value(name) for name in ("what", "name")}
        await self._actions.write(request, "set_retention", models.convert(fields, models.SetRetention))
        return done(
            request, "/admin/retention", "Retention period removed. The data is now kept indefinitely."
        )


def _period(retention: models.Retention, what: str, name: str) -> models.Term | None:
    terms = (*retention.terms, *retention.transcript_terms)
    return next((term for term in terms if (term.what, term.name) == (what, name)), None)


def _as_previewed(
    request: PageRequest, tx: Transaction, runtime: Runtime, caller: Caller, new: models.SetRetention
) -> models.SetRetention:
    stored = _period(periods.retention(tx, runtime, caller, Nothing()), new.what, new.name)
    if stored and str(stored.days) != request.form_value("replaces"):
        raise InvalidState("a period for this data has been set since the preview; preview yours again")
    return new
