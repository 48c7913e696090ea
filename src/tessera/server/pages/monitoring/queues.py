"""The table of queues at `/admin/queues`."""

from __future__ import annotations

from typing import Final

from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.monitoring.sorting import ROWS_MAX, Sorting
from tessera.server.pages.page_request import PageRequest, check_query
from tessera.server.pages.statistics import read_table, requested_period

# The sortable columns that describe the present, and their fields in `QueueHealth`.
_PRESENT: Final = {
    "ready": "ready",
    "leased": "leased",
    "waiting": "waiting",
    "dead": "dead",
    "oldest": "oldest_ready_age_seconds",
}


class QueuesPage(Handlers):
    """The handler for the table of queues."""

    async def show(self, request: PageRequest) -> Response:
        """Show the queues that the signed-in user can access, by default with the most dead tasks first."""
        check_query(request.fields, "change", "within", "sort")
        period = requested_period(request.fields, self._actions.runtime.now_us()).coarse()
        sorting = Sorting(request.fields, *_PRESENT)
        attention = await self._attention.summary(request, refresh=True)
        found = await read_table(
            self._actions, request, period, by="queue", order=sorting.order, limit=ROWS_MAX
        )
        health = attention.health.queues
        series = {item.name: item for item in found.series}

        names = sorted(health, key=lambda name: (-health[name].dead, name not in attention.paused, name))
        if sorting.column == "name":
            names = sorting.apply(names, str)
        elif sorting.column in _PRESENT:
            names = sorting.apply(names, lambda name: getattr(health[name], _PRESENT[sorting.column]))
        elif sorting.column:
            names = sorting.apply(names, lambda name: sorting.figure(series.get(name)))
        return await self._attention.page(
            request,
            "queues.html",
            queues={name: health[name] for name in names},
            series=series,
            found=found,
            period=period,
            sorting=sorting,
        )
