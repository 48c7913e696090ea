"""The page for retention periods, at `/admin/retention`. Changes are previewed before they are applied."""

from __future__ import annotations

from tessera import models
from tessera.core.models import Nothing
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageRequest, check_query, redirect
from tessera.server.pages.rendering import path_of

SORTS = ("tasks", "outputs", "transcripts", "events", "items", "records", "objects")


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
