"""The table of workers at `/admin/workers`."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from tessera import models
from tessera.core.times.timestamps import rfc3339
from tessera.monitoring.statistics.models import Series
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.monitoring.joined_agents import read_agents
from tessera.server.pages.monitoring.slow_workers import SlowWorker, high_failure_rate, slow_workers
from tessera.server.pages.monitoring.sorting import ROWS_MAX, Sorting
from tessera.server.pages.page_request import PageRequest, check_query
from tessera.server.pages.statistics import HOUR, Period, read_table, requested_period

QUEUES_COMPARED_MAX: Final = 20
WORKERS_COMPARED_MAX: Final = 1_000  # per queue


class WorkerRow(Struct, frozen=True):
    """One row of the workers table: a worker's statistics and current leases.

    `slow` lists the queues on which the worker is unusually slow, starting with the busiest queue.
    """

    name: str
    series: Series | None
    present: models.WorkerView | None
    slow: list[SlowWorker]
    is_alive: bool | None  # None if the worker does not announce itself
    agent: models.AgentView | None  # set for a joined agent that is running


class WorkersPage(Handlers):
    """The handler for the table of workers."""

    async def show(self, request: PageRequest) -> Response:
        """Show the workers that are alive or were active in the selected time range, slow ones first."""
        check_query(request.fields, "beyond", "within", "sort")
        period = requested_period(request.fields, self._actions.runtime.now_us()).coarse()
        sorting = Sorting(request.fields)
        beyond = request.fields.get("beyond", "")
        params = models.convert({"beyond": beyond} if beyond else {}, models.AskWorkers)
        present: models.Workers = await self._actions.read(request, "workers", params)
        found = await read_table(
            self._actions, request, period, by="worker", order=sorting.order, limit=ROWS_MAX
        )
        # Comparing reads every queue separately, which would be too slow for weeks of short-lived workers.
        compared = period if period.bucket <= HOUR else requested_period({}, self._actions.runtime.now_us())
        slow, uncompared = await self._slow(request, compared)

        series = {item.name: item for item in found.series if item.name}
        views = {view.worker: view for view in present.workers}
        now = rfc3339(self._actions.runtime.now_us())
        working = {name for name, view in views.items() if any(task.expires_at > now for task in view.tasks)}
        agents = await read_agents(self._actions, request)
        joined = {agent.name: agent for agent in agents.running}
        known = [*views, *(agent.name for agent in agents.known)]
        alive = dict.fromkeys(known, False) | (present.alive or {}) | dict.fromkeys([*working, *joined], True)
        rows = [
            WorkerRow(
                name, series.get(name), views.get(name), slow.get(name, []), alive.get(name), joined.get(name)
            )
            for name in sorted({*series, *views, *slow, *filter(alive.get, alive)})
            if name > beyond and (present.next is None or name <= present.next)
        ]
        if sorting.column:
            by_name = sorting.column == "name"
            rows = sorting.apply(rows, lambda row: row.name if by_name else sorting.figure(row.series))
        else:
            rows.sort(key=lambda row: -row.slow[0].factor if row.slow else 0)
        return await self._attention.page(
            request,
            "workers.html",
            rows=rows,
            agents=agents,
            working=len(working),
            present=present,
            found=found,
            high_rate=high_failure_rate(found.series),
            slow=sorted(slow.values(), key=lambda queues: -queues[0].factor),
            compared=compared,
            uncompared=uncompared,
            period=period,
            sorting=sorting,
        )

    async def _slow(self, request: PageRequest, period: Period) -> tuple[dict[str, list[SlowWorker]], int]:
        """Find unusually slow workers, checking only the busiest queues.

        Returns the findings keyed by worker name, and the number of queues that were not checked.
        """
        queues = await read_table(
            self._actions, request, period, by="queue", limit=QUEUES_COMPARED_MAX, totals_only="true"
        )
        slow: dict[str, list[SlowWorker]] = {}
        for queue in queues.series:
            if queue.totals.done:
                workers = await read_table(
                    self._actions,
                    request,
                    period,
                    by="worker",
                    queue=queue.name,
                    limit=WORKERS_COMPARED_MAX,
                    totals_only="true",
                )
                for item in slow_workers(queue.name, workers.series):
                    slow.setdefault(item.worker, []).append(item)
        uncompared = queues.omitted if queues.others and queues.others.totals.done else 0
        return slow, uncompared
