"""The pages that chart statistics over time, at `/admin/charts` and `/admin/costs`.

A *view* is the query parameters that filter the charts, or split them by queue, worker or model.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Final

from msgspec.structs import replace

from tessera import models
from tessera.access.guard import Guarded
from tessera.changes.names import worker_titles
from tessera.core.errors import InvalidRequest
from tessera.core.limits import JOBS_SCANNED_MAX, SECOND_US
from tessera.monitoring.statistics.models import Statistics
from tessera.monitoring.triage.costs import costliest_runs
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.monitoring.attention import read_agents
from tessera.server.pages.monitoring.chart_data import (
    Chart,
    Link,
    Palette,
    Split,
    bucket_name,
    buckets,
    chart,
)
from tessera.server.pages.page_request import PageRequest, check_query
from tessera.server.pages.rendering import path_of
from tessera.server.pages.statistics import (
    DAY,
    Period,
    period_between,
    read_counters,
    read_statistics,
    requested_period,
    seconds_of,
    stamp,
)

_VIEW: Final = ("by", "order", "queue", "worker", "model")
_RUNS: Final = Guarded(costliest_runs, None)
_GROUPS_MAX: Final = 30


class ChartsPage(Handlers):
    """The handler for the page of charts."""

    async def show(self, request: PageRequest) -> Response:
        """Show every metric over a period, optionally filtered and split by queue, worker or model."""
        check_query(request.fields, "within", "since", "until", *_VIEW)
        period = requested_period(request.fields, self._actions.runtime.now_us())
        view = {name: request.fields[name] for name in _VIEW if request.fields.get(name)}
        if "worker" in view:
            view["worker"] = (await read_agents(self._actions, request)).full_name(view["worker"])
        order = "cost" if _is_about_models(view) else "attempts"
        statistics = await read_statistics(self._actions, request, period, **{"order": order, **view})
        return await self._attention.page(
            request,
            "charts.html",
            charts=charts(statistics, period, view, self._palette),
            found=statistics,
            period=period,
            view=view,
            order=view.get("order", order),
            tasks_path=None if "model" in view else _tasks_path(period.since, period.until, view),
        )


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
        statistics = await read_counters(self._actions, request, period, by="model", order="cost")

        def open_day(index: int, start: int) -> Link | None:
            path = path_of("admin", "costs", day=stamp(start)[:10])
            return Link(path, "Open this day") if period.bucket == DAY else None

        def open_model(name: str) -> str:
            return path_of("admin", "charts", model=name, **period.fields)

        by_label = budgets = None
        if label_fields := {
            name: value for name in ("by_label", "labels") if (value := request.fields.get(name))
        }:
            times = {"since": stamp(period.since), "until": stamp(period.until)}
            by_label = await self._actions.read(
                request, "costs", models.convert(label_fields | times, models.AskCosts)
            )
        if request.caller.admin and request.caller.queues is None:
            page = models.convert({"after": request.fields.get("after", "")}, models.AskBudgets)
            budgets = await self._actions.read(request, "budgets", page)
        colours = self._palette.colours("model", [series.name for series in statistics.series])
        return await self._attention.page(
            request,
            "costs.html",
            chart=chart(
                "cost", statistics, buckets(statistics, period, open_day), Split(colours, open_model)
            ),
            found=statistics,
            groups=groups,
            worker_titles=worker_titles(
                [entry.name for entry in groups["worker"].series],
                (entry.name for entry in groups["queue"].series),
            ),
            runs=await self._actions.read(
                request, _RUNS, (period.since * SECOND_US, period.until * SECOND_US)
            ),
            jobs_max=JOBS_SCANNED_MAX,
            chosen=label_fields,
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


def charts(found: Statistics, period: Period, view: Mapping[str, str], palette: Palette) -> list[Chart]:
    """Return the charts to show for the query parameters in `view`.

    `view` may filter by `queue`, `worker` or `model`. Its `by` parameter splits each chart into one series
    per queue, worker or model.
    """
    names = ["throughput", "failures", "backlog", "wait", "run", "cost"]
    if _is_about_models(view):
        names = ["cost", "tokens"]
    elif "worker" in view or view.get("by") == "worker":
        names = ["throughput", "failures", "wait", "run", "cost", "tokens"]

    def only(name: str) -> str:
        return path_of("admin", "charts", **{**period.fields, **view, "by": None, view["by"]: name})

    rows = buckets(found, period, partial(_interval_link, period, view, None))
    failures = buckets(found, period, partial(_interval_link, period, view, found.total.dead))
    split = None
    if "by" in view:
        split = Split(palette.colours(view["by"], [series.name for series in found.series]), only)
    return [chart(name, found, failures if name == "failures" else rows, split) for name in names]


def overview_charts(found: Statistics, period: Period) -> list[Chart]:
    """Return charts of done tasks and of failed attempts. Each has its own scale."""
    rows = buckets(found, period, partial(_interval_link, period, {}, None))
    caption = f"per {bucket_name(period.bucket)}, {period.label}"
    return [
        replace(chart(name, found, rows), title=title, caption=caption)
        for name, title in (("throughput", "Done"), ("failures", "Failed attempts"))
    ]


def _is_about_models(view: Mapping[str, str]) -> bool:
    return "model" in view or view.get("by") == "model"


def _interval_link(
    period: Period, view: Mapping[str, str], dead: list[int] | None, index: int, start: int
) -> Link | None:
    """Return the link for the chart interval that begins at `start`.

    The link zooms in on the interval. At maximum zoom, it lists the interval's tasks instead. Returns None at
    maximum zoom if `view` filters by LLM model, because the task list has no such filter.
    """
    closer = period.zoomed(start)
    if closer is not None:
        return Link(path_of("admin", "charts", **closer.fields, **view), "Zoom in")
    if "model" in view:  # tasks cannot be filtered by model
        return None
    if dead and dead[index]:
        return Link(_tasks_path(start, start + period.bucket, view, "dead"), "List failed tasks")
    return Link(_tasks_path(start, start + period.bucket, view), "List tasks")


def _tasks_path(since: int, until: int, view: Mapping[str, str], state: str | None = None) -> str:
    filters = {"queue": view.get("queue"), "worker": view.get("worker"), "state": state}
    history = "1" if state == "dead" else None  # a chart also has the failures that were retried since
    return path_of("admin", "tasks", since=stamp(since), before=stamp(until), **filters, history=history)
