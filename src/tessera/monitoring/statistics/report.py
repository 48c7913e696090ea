"""The `statistics` operation."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from heapq import heappush, heappushpop
from itertools import accumulate, chain
from typing import Final

from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.core.errors import InvalidRequest
from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.core.names import REMOVED_QUEUE_PREFIX
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import rfc3339
from tessera.monitoring.statistics.histograms import longest_duration, percentiles
from tessera.monitoring.statistics.models import AskStatistics, Series, Statistics, Totals
from tessera.monitoring.statistics.period import Period, period_of
from tessera.monitoring.statistics.rows import UnfinishedTasks
from tessera.monitoring.statistics.selection import Durations, Group, Selection
from tessera.monitoring.statistics.tally import Tally
from tessera.queue.state import tasks
from tessera.storage.port import Transaction

STATISTICS_VALUES_MAX: Final = 50_000  # buckets times series in one response
_RANKS: Final[dict[str, Callable[[Tally], tuple[float, ...]]]] = {  # the highest comes first
    "attempts": lambda tally: (tally.done + tally.failed, tally.cost_usd, tally.jobs),
    "slowest": lambda tally: tuple(-1 if value is None else value for value in percentiles(tally.runs)),
    "failures": lambda tally: (tally.failed, tally.dead),
    "cost": lambda tally: (tally.cost_usd, tally.tokens),
    "name": lambda tally: (),
}


def statistics(tx: Transaction, runtime: Runtime, caller: Caller, request: AskStatistics) -> Statistics:
    """Report throughput, failures, backlog, waiting time, run time and cost over time.

    Only queues that the caller can read are covered. Medians and 95th percentiles are within 4.5% of the true
    values, and everything else is exact.
    """
    return _report(tx, caller, request, Durations.ALL)


def table(tx: Transaction, runtime: Runtime, caller: Caller, request: AskStatistics) -> Statistics:
    """Report statistics for display in a table, skipping most percentiles to save time.

    Only `run_p50` and `run_p95` for the whole period are computed. All other percentiles are null.
    """
    return _report(tx, caller, request, Durations.RUNS)


def counters(tx: Transaction, runtime: Runtime, caller: Caller, request: AskStatistics) -> Statistics:
    """Report only counts and costs. This is faster than a report with waiting times and run times."""
    return _report(tx, caller, request, Durations.NONE)


def _report(tx: Transaction, caller: Caller, request: AskStatistics, of_series: Durations) -> Statistics:
    period = period_of(request, tx.now)
    by = request.by
    is_table = of_series != Durations.ALL
    of_total = Durations.NONE if is_table and by else of_series
    to_rank = Durations.RUNS if request.order == "slowest" else Durations.NONE
    queues = tasks.covered(tx, caller, request.queue)
    selection = Selection(tx, request, queues)
    unfinished: list[UnfinishedTasks] = tx.all("unfinished_tasks", queues=queues)
    names: dict[Group, str] = {row.queue: row.name for row in unfinished}
    has_backlog = not (request.worker or request.model or by == "model")

    # The durations of the groups that are shown come from their buckets, if those are read.
    of_groups = of_series | to_rank if request.totals_only else to_rank
    totals = selection.totals(period.since, period.until, by, of_groups) if by else {}
    if by == "queue" and has_backlog:  # an idle queue may have a backlog
        existing = (queue for queue, name in names.items() if not name.startswith(REMOVED_QUEUE_PREFIX))
        totals = {queue: Tally() for queue in existing} | dict(totals)
    ranked = sorted(totals, key=lambda group: names.get(group) or str(group))
    ranks = _ranks(totals, request)
    ranked.sort(key=ranks.__getitem__, reverse=True)
    shown = ranked[: request.limit]
    omitted = ranked[request.limit :]

    overall: list[Tally] = []
    buckets: dict[Group, list[Tally]] = {group: [] for group in shown}
    if not request.totals_only:
        if len(shown) * len(period.starts) > STATISTICS_VALUES_MAX:
            raise InvalidRequest(
                f"the report would have more than {STATISTICS_VALUES_MAX:,} data points: "
                "reduce `limit`, increase `bucket_seconds` or set `totals_only`"
            )
        overall = selection.buckets(period, of_total)[""]
        buckets = selection.buckets(period, of_series, by, shown)
        for tally in () if is_table else chain(overall, *buckets.values()):
            tally.compact()
        totals |= {group: _sum(values) for group, values in buckets.items()}
    everything = (
        _sum(overall) if overall else selection.totals(period.since, period.until, None, of_total)[""]
    )
    everything.compact()
    for tally in chain(overall, *buckets.values()) if is_table else ():
        tally.runs = ""
    ends: dict[Group, int] = {}  # each queue's backlog at the end of the period
    if has_backlog and selection.complete and overall:
        tomorrow = (tx.now // SECOND_US // DAY_SECONDS + 1) * DAY_SECONDS
        later = selection.totals(period.until, tomorrow, "queue", Durations.NONE)
        ends = {row.queue: row.tasks - later[row.queue].opened for row in unfinished}

    def series(name: str, total: Tally, values: list[Tally], groups: Iterable[Group]) -> Series:
        known = [ends[group] for group in groups if group in ends]
        return _series(name, total, values, _backlog(values, sum(known) if known else None, period, tx.now))

    total = series("all", everything, overall, ends)
    others = None
    if omitted:
        rest = [whole.without(_sum(parts)) for whole, *parts in zip(overall, *buckets.values(), strict=True)]
        remainder = everything.without(_sum(totals[group] for group in shown))
        remainder = Tally(waits=remainder.waits, runs=remainder.runs)
        for group in omitted:  # subtracting histograms is faster than merging thousands of them
            remainder.add(replace(totals[group], waits="", runs=""))
        others = series("others", remainder, rest, omitted)
    each = [series(names.get(group) or str(group), totals[group], buckets[group], [group]) for group in shown]
    return Statistics(
        since=rfc3339(period.since * SECOND_US),
        until=rfc3339(period.until * SECOND_US),
        bucket_seconds=period.step,
        starts=[] if request.totals_only else [rfc3339(start * SECOND_US) for start in period.starts],
        total=total,
        series=each if by else [total],
        others=others,
        omitted=len(omitted),
        complete=selection.complete,
        progress=selection.progress,
    )


def _ranks(totals: dict[Group, Tally], request: AskStatistics) -> dict[Group, tuple[float, ...]]:
    """Return a sort key for each queue, worker or model, according to `request.order`.

    Higher keys come first. With `order="slowest"`, keys are expensive to compute. An entry that cannot be
    among the `request.limit` slowest therefore gets the key `()`.
    """
    rank = _RANKS[request.order]
    if request.order != "slowest":
        return {group: rank(tally) for group, tally in totals.items()}
    ranks: dict[Group, tuple[float, ...]] = dict.fromkeys(totals, ())
    bounds = {group: longest_duration(tally.runs) for group, tally in totals.items()}
    medians: list[float] = []  # a heap of the highest so far
    for group in sorted(totals, key=bounds.__getitem__, reverse=True):
        is_full = len(medians) == request.limit
        if is_full and bounds[group] < medians[0]:
            break
        ranks[group] = rank(totals[group])
        (heappushpop if is_full else heappush)(medians, ranks[group][0])
    return ranks


def _sum(tallies: Iterable[Tally]) -> Tally:
    total = Tally()
    for tally in tallies:
        total.add(tally)
    return total


def _backlog(values: Sequence[Tally], end: int | None, period: Period, now: int) -> list[int | None]:
    """Return the number of unfinished tasks at the end of each time bucket in `period`.

    The numbers are computed backwards from `end`, the number at the end of the whole period.
    """
    if end is None:
        return [None] * len(values)
    after = list(accumulate((-tally.opened for tally in values[:0:-1]), initial=end))[::-1]
    return [
        max(0, number) if start * SECOND_US <= now else None
        for start, number in zip(period.starts, after, strict=True)
    ]


def _series(name: str, total: Tally, values: Sequence[Tally], backlog: list[int | None]) -> Series:
    waits = [percentiles(tally.waits) for tally in values]
    runs = [percentiles(tally.runs) for tally in values]
    return Series(
        name=name,
        totals=_totals(total),
        done=[tally.done for tally in values],
        failed=[tally.failed for tally in values],
        dead=[tally.dead for tally in values],
        backlog=backlog,
        wait_p50=[median for median, _ in waits],
        wait_p95=[high for _, high in waits],
        run_p50=[median for median, _ in runs],
        run_p95=[high for _, high in runs],
        cost_usd=[_usd(tally) for tally in values],
        tokens=[round(tally.tokens) for tally in values],
        unpriced=[tally.unpriced for tally in values],
    )


def _totals(tally: Tally) -> Totals:
    (wait_p50, wait_p95) = percentiles(tally.waits)
    (run_p50, run_p95) = percentiles(tally.runs)
    attempts = tally.done + tally.failed
    return Totals(
        done=tally.done,
        failed=tally.failed,
        expired=tally.expired,
        dead=tally.dead,
        failure_rate=tally.failed / attempts if attempts else None,
        wait_p50=wait_p50,
        wait_p95=wait_p95,
        run_p50=run_p50,
        run_p95=run_p95,
        jobs=tally.jobs,
        unpriced=tally.unpriced,
        cost_usd=_usd(tally),
        tokens=round(tally.tokens),
        last_seen_at=rfc3339(tally.seen_at) if tally.seen_at else None,
    )


def _usd(tally: Tally) -> float:
    """Return the cost in dollars, rounded to hide floating-point errors and never negative."""
    return max(0.0, round(tally.cost_usd, 9))
