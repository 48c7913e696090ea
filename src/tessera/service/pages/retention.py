"""`/admin/retention`: how long things are kept. A term is first tried, then set."""

from __future__ import annotations

from tessera import models
from tessera.core.models import Nothing
from tessera.service.answers import Answer
from tessera.service.pages.templates_rendering import path_of
from tessera.service.pages.trouble import Watch
from tessera.service.pages.visit import PageActions, Visit, elsewhere, refuse_fields

SORTS = ("tasks", "outputs", "events", "items", "records", "objects")


class RetentionPage:
    """The page of terms."""

    def __init__(self, desk: PageActions, watch: Watch) -> None:
        self._desk, self._watch = desk, watch

    async def show(self, visit: Visit) -> Answer:
        """Every term; with the fields of one, what it would remove now."""
        refuse_fields(visit.fields, "what", "name", "days", "did")
        kept: models.Retention = await self._desk.look(visit, "retention", Nothing())
        asked = {name: visit.fields[name] for name in ("what", "name", "days") if visit.fields.get(name)}
        tried: models.Expired | None = None
        if asked:
            tried = await self._desk.look(visit, "expired", models.convert(asked, models.AskExpired))
        return await self._watch.page(
            visit,
            "retention.html",
            kept=kept,
            tried=tried,
            sorts=SORTS,
            given=asked,
            did=visit.fields.get("did"),
        )

    async def set(self, visit: Visit) -> Answer:
        """Set the term that was tried."""
        fields = {name: visit.told(name) for name in ("what", "name", "days")}
        await self._desk.act(visit, "set_retention", models.convert(fields, models.SetRetention))
        return elsewhere(path_of("admin", "retention", did="set"))

    async def drop(self, visit: Visit) -> Answer:
        """Take a term back."""
        fields = {name: visit.told(name) for name in ("what", "name")}
        await self._desk.act(visit, "set_retention", models.convert(fields, models.SetRetention))
        return elsewhere(path_of("admin", "retention", did="dropped"))
