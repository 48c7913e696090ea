"""`/admin`: what needs somebody first, then who works, what stands in the queues, and what it costs."""

from __future__ import annotations

from typing import Final

from tessera import models
from tessera.access import grants
from tessera.access.guard import Guarded
from tessera.core.models import Nothing
from tessera.core.states import STATES
from tessera.core.timestamps import rfc3339
from tessera.queue import dashboard_queries
from tessera.service.answers import Answer
from tessera.service.pages.changes import Changes
from tessera.service.pages.spans import SPANS, since
from tessera.service.pages.trouble import Watch
from tessera.service.pages.visit import PageActions, Visit, refuse_fields

_QUEUES: Final = Guarded(dashboard_queries.every_queue, None)


class Overview:
    """The pages that tell how the whole swarm is."""

    def __init__(self, desk: PageActions, watch: Watch, changes: Changes) -> None:
        self._desk, self._watch, self._changes = desk, watch, changes

    async def show(self, visit: Visit) -> Answer:
        """What needs somebody, and how much there is of everything."""
        refuse_fields(visit.fields, "change")
        trouble = await self._watch.trouble(visit, anew=True)
        sums = {
            state: sum(getattr(queue, state) for queue in trouble.health.queues.values()) for state in STATES
        }
        return await self._watch.page(
            visit,
            "overview.html",
            sums=sums,
            latest=self._changes.latest(visit),
            told=self._changes.told(visit, visit.fields.get("change")),
            now=trouble.as_of,
        )

    async def workers(self, visit: Visit) -> Answer:
        """Who works on what."""
        refuse_fields(visit.fields, "beyond")
        ask = models.convert(visit.fields, models.AskWorkers)
        found: models.Workers = await self._desk.look(visit, "workers", ask)
        return await self._watch.page(
            visit,
            "workers.html",
            found=found,
            now=rfc3339(self._desk.runtime.now_us()),
            working=[worker for worker in found.workers if worker.tasks],
            silent=[worker for worker in found.workers if not worker.tasks],
        )

    async def queues(self, visit: Visit) -> Answer:
        """Every queue that the key covers, those with failures first."""
        refuse_fields(visit.fields, "change")
        trouble = await self._watch.trouble(visit, anew=True)
        queues: list[models.QueueConfig] = await self._desk.look(visit, _QUEUES, Nothing())
        known = trouble.health.queues
        covered = [one for one in queues if grants.sees_queue(visit.caller, one.name) and one.name in known]
        covered.sort(key=lambda one: (-known[one.name].dead, not one.paused, one.name))
        return await self._watch.page(visit, "queues.html", queues=covered)

    async def costs(self, visit: Visit) -> Answer:
        """What model jobs have cost."""
        refuse_fields(visit.fields, "within")
        within = visit.fields.get("within") or "7d"
        ask = models.AskCosts(since=since(within, self._desk.runtime.now_us()))
        costs: models.Costs = await self._desk.look(visit, "costs", ask)
        return await self._watch.page(visit, "costs.html", costs=costs, within=within, spans=SPANS)
