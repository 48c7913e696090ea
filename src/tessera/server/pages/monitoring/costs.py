"""The page that shows the costs of LLM calls, at `/admin/costs`."""

from __future__ import annotations

from typing import Final

from tessera import models
from tessera.access.guard import Guarded
from tessera.changes.names import original_id, worker_titles
from tessera.core.errors import InvalidRequest
from tessera.core.limits import JOBS_SCANNED_MAX, SECOND_US
from tessera.monitoring.triage.costs import costliest_runs
from tessera.server.http.responses import Response
from tessera.server.pages.drawing.chart_data import Link, Split, buckets, chart
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageRequest, check_query
from tessera.server.pages.rendering import path_of
from tessera.server.pages.statistics import (
    DAY,
    Period,
    period_between,
    read_counters,
    requested_period,
    seconds_of,
    stamp,
)

_RUNS: Final = Guarded(costliest_runs, None)
_GROUPS_MAX: Final = 30


class CostsPage(Handlers):
    """The handler for the costs page."""

    async def show(self, request: PageRequest) -> Response:
        """Show LLM costs for a time range or one UTC day: over time and by queue, model, worker and label."""
        check_query(request.fields, "within", "day", "by_label", "labels", "after")
        period = self._period(request)
        groups = {
            by: await read_counters(
                self._actions, request, period, by=by, order="cost", limit=_GROUPS_MAX, totals_only="true"
            )
            for by in ("queue", "model", "worker")
        }
        found = await read_counters(self._actions, request, period, by="model", order="cost")

        def open_day(index: int, start: int) -> Link | None:
            path = path_of("admin", "costs", day=stamp(start)[:10])
            return Link(path, "Open this day") if period.bucket == DAY else None

        def open_model(name: str) -> str:
            return path_of("admin", "charts", model=name, **period.fields)

        by_label = budgets = None
        if chosen := {name: value for name in ("by_label", "labels") if (value := request.fields.get(name))}:
            times = {"since": stamp(period.since), "until": stamp(period.until)}
            by_label = await self._actions.read(
                request, "costs", models.convert(chosen | times, models.AskCosts)
            )
        if request.caller.admin and request.caller.queues is None:
            page = models.convert({"after": request.fields.get("after", "")}, models.AskBudgets)
            budgets = await self._actions.read(request, "budgets", page)
        colours = self._palette.colours("model", [series.name for series in found.series])
        return await self._attention.page(
            request,
            "costs.html",
            chart=chart("cost", found, buckets(found, period, open_day), Split(colours, open_model)),
            found=found,
            groups=groups,
            worker_titles=worker_titles(
                [each.name for each in groups["worker"].series],
                (each.name for each in groups["queue"].series),
            ),
            original_id=original_id,
            runs=await self._actions.read(
                request, _RUNS, (period.since * SECOND_US, period.until * SECOND_US)
            ),
            jobs_max=JOBS_SCANNED_MAX,
            chosen=chosen,
            by_label=by_label,
            budgets=budgets,
            period=period,
            day="" if period.within else stamp(period.since)[:10],
            is_daily=period.bucket == DAY,
        )

    def _period(self, request: PageRequest) -> Period:
        now_us = self._actions.runtime.now_us()
        if day := request.fields.get("day"):
            try:
                start = seconds_of(f"{day}T00:00:00Z")
            except InvalidRequest:
                raise InvalidRequest("day: must be a date, such as 2026-12-01") from None
            return period_between(start, start + DAY, now_us // SECOND_US)
        return requested_period(request.fields, now_us, default="7d").coarse()
