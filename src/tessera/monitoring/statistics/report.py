"""The `statistics` operation, which reports throughput, failures, durations and costs over time.

A report divides its time range (`Period`) into buckets. `Selection` reads the totals for those buckets: the
stored ones, plus activity that is newer. The report then ranks the queues, workers or models, and returns a
series for each of the first few.

A `Tally` holds the counters of one bucket. A *group* is one queue, worker or model. Activity is *uncounted*
until `rollup.py` has added it to the stored totals, and a *job* is the record of one LLM call.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from enum import Flag, auto
from heapq import heappush, heappushpop
from itertools import accumulate, chain
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.core.limits import (
    DAY_SECONDS,
    SECOND_US,
    STATISTICS_EVENTS_PAGE,
    STATISTICS_JOBS_PAGE,
    STATISTICS_KEPT_SECONDS,
)
from tessera.core.names import REMOVED_QUEUE_PREFIX
from tessera.core.runtime import Runtime
from tessera.core.timestamps import parse_time, rfc3339
from tessera.monitoring.statistics.models import AskStatistics, Series, Statistics, Totals
from tessera.monitoring.statistics.rollup import EVENT_MASK, Counting, kept_from
from tessera.monitoring.statistics.rows import BucketTotals, RollupCursor, UnfinishedTasks
from tessera.monitoring.statistics.tally import BY_MODEL, BY_WORKER, Tally, longest_duration, percentiles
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
STATISTICS_BUCKETS_MAX: Final = 1_500  # buckets in one response
_SPANS: Final = sorted(STATISTICS_KEPT_SECONDS, reverse=True)
_DEFAULT_SECONDS: Final = 3_600
_DEFAULT_STEPS: Final = (60, 300, 900, 3_600, 21_600, 86_400)
_DEFAULT_BUCKETS_MAX: Final = 100
_RETENTION_TEXT: Final = "minutes are kept for 26 hours, hours for 35 days and days for 400 days"
STATISTICS_UNCOUNTED_PAGES_MAX: Final = 8  # pages not yet counted that a request adds to its result
Group = int | str  # a queue's number, a worker or a model; empty if the totals are not grouped
_Uncounted = tuple[int, dict[str | None, Group], Tally]  # a minute, its group by each dimension, and totals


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


def _report(
    tx: Transaction, caller: Caller, request: AskStatistics, series_durations: Durations
) -> Statistics:
    """Build a report. `series_durations` selects the duration histograms to load for each series."""
    period = _period_of(request, tx.now)
    by = request.by
    is_table = series_durations != Durations.ALL
    total_durations = Durations.NONE if is_table and by else series_durations
    ranking_durations = Durations.RUNS if request.order == "slowest" else Durations.NONE
    queues = tasks.queue_filter(tx, caller, request.queue)
    selection = Selection(tx, request, queues)
    unfinished: list[UnfinishedTasks] = tx.all("unfinished_tasks", queues=queues)
    names: dict[Group, str] = {row.queue: row.name for row in unfinished}
    has_backlog = not (request.worker or request.model or by == "model")

    # The durations of the groups that are shown come from their buckets, if those are read.
    group_durations = series_durations | ranking_durations if request.totals_only else ranking_durations
    totals = selection.totals(period.since, period.until, by, group_durations) if by else {}
    if by == "queue" and has_backlog:  # an idle queue may have a backlog
        existing = (queue for queue, name in names.items() if not name.startswith(REMOVED_QUEUE_PREFIX))
        totals = {queue: Tally() for queue in existing} | dict(totals)
    ranked = sorted(totals, key=lambda group: names.get(group) or str(group))
    ranks = _ranks(totals, request)
    ranked.sort(key=ranks.__getitem__, reverse=True)
    shown = ranked[: request.limit]
    omitted = ranked[request.limit :]

    overall_buckets: list[Tally] = []
    buckets: dict[Group, list[Tally]] = {group: [] for group in shown}
    if not request.totals_only:
        if len(shown) * len(period.starts) > STATISTICS_VALUES_MAX:
            raise InvalidRequest(
                f"the report would have more than {STATISTICS_VALUES_MAX:,} data points: "
                "reduce `limit`, increase `bucket_seconds` or set `totals_only`"
            )
        overall_buckets = selection.buckets(period, total_durations)[""]
        buckets = selection.buckets(period, series_durations, by, shown)
        if not is_table:
            for tally in chain(overall_buckets, *buckets.values()):
                tally.compact()
        totals |= {group: _sum(values) for group, values in buckets.items()}
    overall_total = (
        _sum(overall_buckets)
        if overall_buckets
        else selection.totals(period.since, period.until, None, total_durations)[""]
    )
    overall_total.compact()
    if is_table:  # a table shows run times only for the whole period
        for tally in chain(overall_buckets, *buckets.values()):
            tally.runs = ""
    is_backlog_known = has_backlog and selection.complete and overall_buckets
    final_backlogs = _backlogs_at(tx, selection, period.until, unfinished) if is_backlog_known else {}

    def series(name: str, total: Tally, values: list[Tally], groups: Iterable[Group]) -> Series:
        known = [final_backlogs[group] for group in groups if group in final_backlogs]
        return _series(name, total, values, _backlog(values, sum(known) if known else None, period, tx.now))

    total = series("all", overall_total, overall_buckets, final_backlogs)
    others = None
    if omitted:
        omitted_buckets = [
            whole.without(_sum(parts))
            for whole, *parts in zip(overall_buckets, *buckets.values(), strict=True)
        ]
        omitted_total = _sum_of_omitted(overall_total, totals, shown, omitted)
        others = series("others", omitted_total, omitted_buckets, omitted)
    shown_series = [
        series(names.get(group) or str(group), totals[group], buckets[group], [group]) for group in shown
    ]
    return Statistics(
        since=rfc3339(period.since * SECOND_US),
        until=rfc3339(period.until * SECOND_US),
        bucket_seconds=period.step,
        starts=[] if request.totals_only else [rfc3339(start * SECOND_US) for start in period.starts],
        total=total,
        series=shown_series if by else [total],
        others=others,
        omitted=len(omitted),
        complete=selection.complete,
        progress=selection.progress,
    )


def _backlogs_at(
    tx: Transaction, selection: Selection, until: int, unfinished: list[UnfinishedTasks]
) -> dict[Group, int]:
    """Return each queue's backlog at the time `until`: its current backlog, minus the growth since then."""
    tomorrow = (tx.now // SECOND_US // DAY_SECONDS + 1) * DAY_SECONDS
    later = selection.totals(until, tomorrow, "queue", Durations.NONE)
    return {row.queue: row.tasks - later[row.queue].opened for row in unfinished}


def _sum_of_omitted(
    everything: Tally, totals: dict[Group, Tally], shown: list[Group], omitted: list[Group]
) -> Tally:
    """Add up the omitted groups. Subtracting histograms is faster than merging thousands of them."""
    not_shown = everything.without(_sum(totals[group] for group in shown))
    total = Tally(waits=not_shown.waits, runs=not_shown.runs)
    for group in omitted:
        total.add(replace(totals[group], waits="", runs=""))
    return total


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
    latest_first = accumulate((-tally.opened for tally in reversed(values[1:])), initial=end)
    after = reversed(list(latest_first))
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
    wait_p50, wait_p95 = percentiles(tally.waits)
    run_p50, run_p95 = percentiles(tally.runs)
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


class Period(NamedTuple):
    """The time range of a statistics report, divided into time buckets of `step` seconds each."""

    since: int
    until: int
    step: int

    @property
    def starts(self) -> range:
        """The start time of each interval in the period, in Unix seconds."""
        return range(self.since, self.until, self.step)

    @property
    def span(self) -> int:
        """The resolution, in seconds, of the stored statistics to read for this period.

        Statistics are stored per day, hour and minute. This is the largest of those units that divides
        `self.step` evenly.
        """
        return next(span for span in _SPANS if self.step % span == 0)


def _period_of(request: AskStatistics, now_us: int) -> Period:
    """Return the time range that a statistics request covers.

    Raise `InvalidRequest` if the range is empty, starts too long ago, or has too many time buckets.
    """
    since_us = parse_time(request.since, "since")
    until_us = parse_time(request.until, "until")
    until = now_us // SECOND_US + 1 if until_us is None else _round_up(until_us, SECOND_US) // SECOND_US
    since = until - _DEFAULT_SECONDS if since_us is None else since_us // SECOND_US
    if since >= until:
        raise InvalidRequest("since: must be earlier than until, which defaults to the current time")
    for step in [request.bucket_seconds] if request.bucket_seconds else _DEFAULT_STEPS:
        period = Period(since // step * step, _round_up(until, step), step)
        is_kept = period.since >= kept_from(period.span, now_us)
        if is_kept and len(period.starts) <= _DEFAULT_BUCKETS_MAX:
            break
    if not is_kept:
        raise InvalidRequest(
            f"since: too long ago for statistics at this resolution ({_RETENTION_TEXT}):"
            " choose a later time, or set `bucket_seconds` to 3600 or 86400 for hourly or daily statistics"
        )
    if len(period.starts) > STATISTICS_BUCKETS_MAX:
        raise InvalidRequest(
            f"the period has more than {STATISTICS_BUCKETS_MAX:,} buckets: shorten it or raise bucket_seconds"
        )
    return period


def _stored_spans(since: int, until: int, level: int = 0) -> list[Period]:
    """Split a time range into runs of whole days, hours and minutes, using the largest units possible.

    Statistics are stored at these three resolutions, so this minimizes the rows to read.
    """
    if since >= until:
        return []
    span = _SPANS[level]
    first = _round_up(since, span)
    last = until // span * span
    if first >= last:
        return _stored_spans(since, until, level + 1)
    return [
        *_stored_spans(since, first, level + 1),
        Period(first, last, span),
        *_stored_spans(last, until, level + 1),
    ]


def _round_up(number: int, step: int) -> int:
    return (number + step - 1) // step * step


class Durations(Flag):
    """Which duration histograms a statistics report loads: waiting times, run times, or both.

    Merging histograms is most of a report's work, so a report loads only those that it needs.
    """

    NONE = 0
    WAITS = auto()
    RUNS = auto()
    ALL = WAITS | RUNS


class Selection:
    """Reads the statistics for the queues, worker and model that a request asks about.

    Recent events that are not in the stored totals yet are counted on the fly. If there are too many such
    events, they are left out and `complete` is False. `progress` is then the fraction of the event log that
    the totals cover.
    """

    def __init__(self, tx: Transaction, request: AskStatistics, queues: str | None) -> None:
        self._tx = tx
        self._filters = {  # JSON arrays, or None for all
            "queue": queues,
            "worker": request.worker and json_text([request.worker]),
            "model": request.model and json_text([request.model]),
        }
        self._detail = (BY_WORKER if request.worker else 0) | (
            BY_MODEL if request.model or request.by == "model" else 0
        )
        counting = Counting()
        self.complete = _add_uncounted(tx, counting)
        self.progress = 1.0 if self.complete else _counted_fraction(tx.one("rollup_position"), tx.now)
        allowed = None if queues is None else set(msgspec.json.decode(queues))
        self._uncounted: list[_Uncounted] = [
            (minute, {"queue": queue, "worker": worker, "model": model, None: ""}, tally)
            for (minute, queue, worker, model), tally in counting.tallies.items()
            if (allowed is None or queue in allowed)
            and request.worker in (None, worker)
            and request.model in (None, model)
            and (model or not self._detail & BY_MODEL)
        ]

    def totals(
        self, since: int, until: int, by: str | None, durations: Durations
    ) -> defaultdict[Group, Tally]:
        """Return the totals from `since` to `until`, grouped `by` "queue", "worker" or "model".

        Both times are Unix seconds and must be whole minutes. If `by` is None, the only key is an empty
        string.
        """
        totals: defaultdict[Group, Tally] = defaultdict(Tally)
        for part in _stored_spans(since, until):
            for row in self._stored(part, part.until - part.since, by, None, durations):
                totals[getattr(row, by) if by else ""].add(row)
        for minute, groups, tally in self._uncounted_with(durations):
            if since <= minute < until and (by is None or groups[by]):
                totals[groups[by]].add(tally)
        return totals

    def buckets(
        self, period: Period, durations: Durations, by: str | None = None, groups: Collection[Group] = ("",)
    ) -> dict[Group, list[Tally]]:
        """Return a time series for each queue, worker or model in `groups`: one `Tally` per time bucket."""
        series = {group: [Tally() for _ in period.starts] for group in groups}
        if not groups:
            return series
        for row in self._stored(period, period.step, by, json_text(list(groups)), durations):
            series[getattr(row, by) if by else ""][row.start].add(row)
        for minute, names, tally in self._uncounted_with(durations):
            if period.since <= minute < period.until and names[by] in series:
                series[names[by]][(minute - period.since) // period.step].add(tally)
        return series

    def _uncounted_with(self, durations: Durations) -> Iterator[_Uncounted]:
        waits = Durations.WAITS in durations
        runs = Durations.RUNS in durations
        for minute, groups, tally in self._uncounted:
            yield (
                minute,
                groups,
                replace(tally, waits=tally.waits if waits else "", runs=tally.runs if runs else ""),
            )

    def _stored(
        self, period: Period, step: int, by: str | None, groups: str | None, durations: Durations
    ) -> list[BucketTotals]:
        """Sum the stored statistics over intervals of `step` seconds, grouped by the column `by`.

        In the returned rows, `start` is the zero-based index of the interval, not a time.
        """
        filters = self._filters if by is None or groups is None else self._filters | {by: groups}
        return self._tx.all(
            "statistics_totals",
            span=period.span,
            detail=self._detail | (BY_WORKER if by == "worker" else 0),
            since=period.since,
            until=period.until,
            step=step,
            by=by or "",
            queues=filters["queue"],
            workers=filters["worker"],
            models=filters["model"],
            waits=int(Durations.WAITS in durations),
            runs=int(Durations.RUNS in durations),
        )


def _add_uncounted(tx: Transaction, counting: Counting) -> bool:
    """Add the events and LLM calls that are newer than the stored statistics to `counting`.

    Return True on success. If there are too many, add nothing and return False.
    """
    events_max = STATISTICS_EVENTS_PAGE * STATISTICS_UNCOUNTED_PAGES_MAX
    jobs_max = STATISTICS_JOBS_PAGE * STATISTICS_UNCOUNTED_PAGES_MAX
    # With `after=None`, the queries are the same on every call, so D1 can prefetch them in one round trip.
    if tx.one("event_page", after=None, limit=events_max + 1).events > events_max:
        return False
    jobs = tx.all("uncounted_jobs", limit=jobs_max + 1)
    changes = tx.all("uncounted_changes", limit=jobs_max + 1)
    if max(len(jobs), len(changes)) > jobs_max:
        return False
    counting.add_events(tx.all("events_to_count", after=None, until=None, types=EVENT_MASK))
    for job in jobs:
        counting.add_job(job)
    for change in changes:
        counting.add_change(change)
    return True


def _counted_fraction(cursor: RollupCursor, now: int) -> float:
    """Estimate the fraction of the event log, by time, that the stored statistics cover."""
    if cursor.first_at is None:
        return 0.0
    # Counting by sequence number would be wrong, because those numbers jump after a restore.
    fraction = ((cursor.next_at or now) - cursor.first_at) / max(1, now - cursor.first_at)
    return round(min(0.99, max(0.0, fraction)), 2)
