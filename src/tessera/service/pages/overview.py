"""The admin overview, and the pages for workers, queues and costs."""

from __future__ import annotations

from tessera import models
from tessera.access import grants
from tessera.core.models import Nothing
from tessera.service.pages.attention import QUEUES, totals_by_state
from tessera.service.pages.handlers import Handlers
from tessera.service.pages.page_request import PageRequest, check_query
from tessera.service.pages.time_ranges import SPANS, since
from tessera.service.responses import Response


class Overview(Handlers):
    """Handlers for the pages that summarise the whole store."""

    async def show(self, request: PageRequest) -> Response:
        """Show what needs attention, and task counts by state."""
        check_query(request.fields, "change")
        attention = await self._attention.summary(request, refresh=True)

        return await self._attention.page(
            request,
            "overview.html",
            sums=totals_by_state(attention.health.queues),
            latest=self._changes.latest(request),
            bulk_change=self._changes.find(request, request.fields.get("change")),
            now=attention.as_of,
        )

    async def workers(self, request: PageRequest) -> Response:
        """Show the workers and the tasks they hold."""
        check_query(request.fields, "beyond")
        params = models.convert(request.fields, models.AskWorkers)
        found: models.Workers = await self._actions.read(request, "workers", params)
        return await self._attention.page(
            request,
            "workers.html",
            found=found,
            working=[worker for worker in found.workers if worker.tasks],
            lapsed=[worker for worker in found.workers if not worker.tasks],
        )

    async def queues(self, request: PageRequest) -> Response:
        """Show the queues that the signed-in key can access, sorted with the most dead tasks first."""
        check_query(request.fields, "change")
        attention = await self._attention.summary(request, refresh=True)
        queues: list[models.QueueConfig] = await self._actions.read(request, QUEUES, Nothing())
        known = attention.health.queues
        covered = [
            config
            for config in queues
            if grants.sees_queue(request.caller, config.name) and config.name in known
        ]
        covered.sort(key=lambda config: (-known[config.name].dead, not config.paused, config.name))
        return await self._attention.page(request, "queues.html", queues=covered)

    async def costs(self, request: PageRequest) -> Response:
        """Show the costs of model jobs."""
        check_query(request.fields, "within")
        within = request.fields.get("within") or "7d"
        params = models.AskCosts(since=since(within, self._actions.runtime.now_us()))
        costs: models.Costs = await self._actions.read(request, "costs", params)
        return await self._attention.page(request, "costs.html", costs=costs, within=within, spans=SPANS)
