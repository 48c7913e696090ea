"""The page for a queue's concurrency and rate limits, at `/admin/queues/{queue}/limits`."""

from __future__ import annotations

from typing import Any, Final

from tessera import models
from tessera.core.canonical_json import strict_json
from tessera.core.errors import InvalidRequest
from tessera.core.times.time_parsing import seconds
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageRequest, check_query, redirect
from tessera.server.pages.rendering import path_of

_SCOPE_FIELDS: Final = ("kind", "resource")


class LimitPages(Handlers):
    """Handlers for viewing and changing a queue's limits."""

    async def show(self, request: PageRequest) -> Response:
        """Show a queue's limits, how much of each is in use, any pauses, and how many tasks are held back."""
        check_query(request.fields, "after")
        params = request.path_params | request.fields
        found: models.Limits = await self._actions.read(
            request, "limits", models.convert(params, models.AskLimits)
        )
        shared = found.shared
        if request.caller.admin and request.caller.queues is None:  # include those that no task uses yet
            everywhere = await self._actions.read(request, "shared_limits", models.AskSharedLimits(limit=1))
            shared = everywhere.limits
        path = ("admin", "queues", found.queue, "limits")
        next_page = None if found.next is None else path_of(*path, after=found.next)
        return await self._attention.page(
            request, "limits.html", found=found, shared=shared, next_page=next_page, this=path_of(*path)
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
