"""Read the statistics for a request: the stored totals, plus activity that is newer than those."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator
from enum import Flag, auto
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.limits import STATISTICS_EVENTS_PAGE, STATISTICS_JOBS_PAGE
from tessera.monitoring.statistics.counting import EVENT_MASK, Counting
from tessera.monitoring.statistics.models import AskStatistics
from tessera.monitoring.statistics.period import Period, cover
from tessera.monitoring.statistics.rows import BucketTotals, RollupCursor
from tessera.monitoring.statistics.tally import BY_MODEL, BY_WORKER, Tally
from tessera.storage.port import Transaction

STATISTICS_UNCOUNTED_PAGES_MAX: Final = 8  # pages not yet counted that a request adds to its result

Group = int | str  # a queue's number, a worker or a model; empty if the totals are not grouped
_Uncounted = tuple[int, dict[str | None, Group], Tally]  # a minute, its group by each dimension, and totals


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
        for part in cover(since, until):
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
        found = {group: [Tally() for _ in period.starts] for group in groups}
        for row in (
            self._stored(period, period.step, by, json_text(list(groups)), durations) if groups else []
        ):
            found[getattr(row, by) if by else ""][row.start].add(row)
        for minute, names, tally in self._uncounted_with(durations):
            if period.since <= minute < period.until and names[by] in found:
                found[names[by]][(minute - period.since) // period.step].add(tally)
        return found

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
