"""The table of workers at `/admin/workers`, which highlights slow and failing ones.

The table also lists the *joined agents*: agent sessions that are woken for a queue's tasks.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from statistics import median
from typing import Final

from msgspec import Struct

from tessera import models
from tessera.core.timestamps import rfc3339
from tessera.monitoring.statistics.models import Series
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.monitoring.attention import read_agents
from tessera.server.pages.page_request import PageRequest, check_query
from tessera.server.pages.statistics import HOUR, ROWS_MAX, Period, Sorting, read_table, requested_period

QUEUES_COMPARED_MAX: Final = 20
WORKERS_COMPARED_MAX: Final = 1_000  # per queue
_OUTLIER_FACTOR: Final = 2
_ATTEMPTS_MIN: Final = 5  # fewer attempts say more about the tasks than about the worker
_DIFFERENCE_SECONDS_MIN: Final = 0.1
_FAILURE_RATE_MARGIN: Final = 0.4
_HIGH_RATE_MIN = 0.1
_HIGH_RATE_MAX = 0.5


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
        cursor = request.fields.get("beyond", "")
        params = models.convert({"beyond": cursor} if cursor else {}, models.AskWorkers)
        present: models.Workers = await self._actions.read(request, "workers", params)
        statistics = await read_table(
            self._actions, request, period, by="worker", order=sorting.order, limit=ROWS_MAX
        )
        # Comparing reads every queue separately, which would be too slow for weeks of short-lived workers.
        compared = period if period.bucket <= HOUR else requested_period({}, self._actions.runtime.now_us())
        slow, uncompared = await self._slow(request, compared)

        series = {item.name: item for item in statistics.series if item.name}
        views = {view.worker: view for view in present.workers}
        now = rfc3339(self._actions.runtime.now_us())
        working = {name for name, view in views.items() if any(task.expires_at > now for task in view.tasks)}
        agents = await read_agents(self._actions, request)
        joined = {agent.name: agent for agent in agents.running}
        known = [*views, *(agent.name for agent in agents.known)]
        # Later entries win: an announcement overrides the default, and a lease or a running agent overrides
        # both.
        alive = dict.fromkeys(known, False) | (present.alive or {}) | dict.fromkeys([*working, *joined], True)
        rows = [
            WorkerRow(
                name, series.get(name), views.get(name), slow.get(name, []), alive.get(name), joined.get(name)
            )
            for name in sorted({*series, *views, *slow, *filter(alive.get, alive)})
            if name > cursor and (present.next is None or name <= present.next)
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
            found=statistics,
            high_rate=high_failure_rate(statistics.series),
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


class SlowWorker(Struct, frozen=True):
    """A worker that is unusually slow on one queue.

    `seconds` is its median run time. `usual_seconds` is the typical run time of the other workers.
    """

    worker: str
    queue: str
    seconds: float
    usual_seconds: float

    @property
    def factor(self) -> float:
        """The ratio of this worker's median run time to that of the other workers."""
        return self.seconds / self.usual_seconds


def slow_workers(queue: str, workers: Sequence[Series]) -> Iterator[SlowWorker]:
    """Yield each of a queue's workers whose median run time is at least twice that of the others.

    Failed attempts are often quick, which would make a reliable worker look slow. Each worker is therefore
    compared only with workers whose failure rate is similar or lower.
    """
    medians = {
        series.name: series.totals.run_p50
        for series in workers
        if series.totals.run_p50 and series.totals.done + series.totals.failed >= _ATTEMPTS_MIN
    }
    rates = {series.name: series.totals.failure_rate or 0 for series in workers}
    fastest = min(medians.values(), default=0)
    for name, seconds in medians.items():
        if seconds < _OUTLIER_FACTOR * fastest:
            continue
        rate_max = rates[name] + _FAILURE_RATE_MARGIN
        others = [value for other, value in medians.items() if other != name and rates[other] < rate_max]
        if others:
            usual = median(others)
            if seconds >= max(_OUTLIER_FACTOR * usual, usual + _DIFFERENCE_SECONDS_MIN):
                yield SlowWorker(name, queue, seconds, usual)


def high_failure_rate(workers: Sequence[Series]) -> float:
    """Return the threshold at which a worker's failure rate is highlighted as high.

    The threshold is twice the workers' median failure rate, clamped to between 10% and 50%.
    """
    rates = [series.totals.failure_rate for series in workers if series.totals.failure_rate is not None]
    return min(max(_OUTLIER_FACTOR * median(rates or [0]), _HIGH_RATE_MIN), _HIGH_RATE_MAX)
