"""Keep the stored statistics (totals per minute, hour and day) up to date.

Each transaction adds one batch of new events and LLM call records. It also saves its position in the event
log, so everything is counted exactly once.

Why: docs/decisions/web-ui.md#statistics-follow-the-event-log
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from types import SimpleNamespace
from typing import Final

from msgspec.structs import astuple

from tessera.access.grants import Caller, require_admin
from tessera.core.canonical_json import json_text
from tessera.core.limits import (
    SECOND_US,
    STATISTICS_EVENTS_PAGE,
    STATISTICS_JOBS_PAGE,
    STATISTICS_KEPT_SECONDS,
)
from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.monitoring.statistics.counting import EVENT_MASK, Counting
from tessera.monitoring.statistics.models import StatisticsUpdated
from tessera.monitoring.statistics.rows import (
    BucketTotals,
    EventPage,
    RollupCursor,
    UncountedChange,
    UncountedJob,
)
from tessera.monitoring.statistics.tally import (
    BY_MODEL,
    BY_WORKER,
    OTHER_WORKERS,
    Key,
    Source,
    Tally,
    details_of,
)
from tessera.storage.port import Transaction

STATISTICS_WORKERS_MAX: Final = 500  # worker names per queue and bucket; further workers share one name

_PRUNED_MAX = 2 * (STATISTICS_EVENTS_PAGE + 6 * STATISTICS_JOBS_PAGE)  # as many rows as a page can add


def update_statistics(
    tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing
) -> StatisticsUpdated:
    """Add one batch of new events and LLM call records to the stored statistics.

    A running Tessera service does this automatically.
    """
    require_admin(caller)
    return count_page(tx, runtime)


def is_behind(tx: Transaction, until: int, serials: str | None = None) -> bool:
    """Return True if the statistics have yet to count an event from time `until` or earlier.

    Call this before deleting old data. If `serials` is given (a JSON array of task row numbers), also return
    True if one of those tasks has an uncounted LLM call.
    """
    cursor: RollupCursor = tx.one("rollup_position")
    if cursor.next_at is not None and cursor.next_at <= until:
        return True
    return serials is not None and bool(cursor.has_jobs) and bool(tx.all("uncounted_job_of", serials=serials))


def count_page(tx: Transaction, runtime: Runtime) -> StatisticsUpdated:
    """Add one batch of new activity, such as events and LLM calls, to the stored statistics.

    Write nothing if there is no new activity.
    """
    cursor: RollupCursor = tx.one("rollup_cursor")
    counting = Counting(kept_from(60, tx.now))
    page = EventPage(0, None)
    if cursor.next_at is not None:
        page = tx.one("event_page", after=cursor.seq, limit=STATISTICS_EVENTS_PAGE)
        counting.add_events(tx.all("events_to_count", after=cursor.seq, until=page.seq, types=EVENT_MASK))
    jobs = [
        SimpleNamespace(
            job=job.job,
            uncounted=job.uncounted,
            queue=job.queue,
            usd=job.cost_usd,
            tokens=counting.add_job(job),
        )
        for job in (_locked_jobs(tx) if cursor.has_jobs else [])
    ]
    changes: list[UncountedChange] = []
    if cursor.has_changes:
        changes = tx.all("uncounted_changes", limit=STATISTICS_JOBS_PAGE)
    for change in changes:
        counting.add_change(change)
    counted = page.events + len(jobs) + len(changes)
    if not counted:
        return StatisticsUpdated(counted=0, more=False)
    buckets = _merged(tx, _by_bucket(counting.tallies, tx.now))
    runtime.reach("update_statistics.read")

    tx.write(
        "move_rollup_cursor",
        revision=cursor.revision + 1,
        seq=page.seq or cursor.seq,
        first_at=cursor.first_at or cursor.next_at or tx.now,
    )
    _write_marks(tx, counting)
    if jobs:
        tx.save_all("mark_job_counted", jobs)
    if changes:
        tx.write("remove_counted_changes", changes=json_text([change.change for change in changes]))
    if buckets:
        tx.save_all("put_statistics", buckets)
        old = [
            SimpleNamespace(span=span, before=kept_from(span, tx.now), limit=_PRUNED_MAX)
            for span in STATISTICS_KEPT_SECONDS
        ]
        tx.save_any("prune_statistics", old)
    runtime.reach("update_statistics.written")
    more = page.events == STATISTICS_EVENTS_PAGE or STATISTICS_JOBS_PAGE in (len(jobs), len(changes))
    return StatisticsUpdated(counted=counted, more=more)


def kept_from(span: int, now: int) -> int:
    """Return the retention cutoff for statistics with a resolution of `span` seconds.

    The result is a Unix time in seconds, but `now` is in microseconds.
    """
    return (now // SECOND_US - STATISTICS_KEPT_SECONDS[span]) // span * span


def _locked_jobs(tx: Transaction) -> list[UncountedJob]:
    """Lock and return a batch of LLM call records that are new or updated since the last count.

    Records that another transaction is changing are skipped.
    """
    jobs: list[UncountedJob] = tx.all("uncounted_jobs", limit=STATISTICS_JOBS_PAGE)
    locked = tx.all("job_versions", jobs=json_text([job.job for job in jobs]))
    versions = {row.job: row.uncounted for row in locked}
    return [job for job in jobs if versions.get(job.job) == job.uncounted]


def _by_bucket(tallies: Mapping[Source, Tally], now: int) -> dict[Key, Tally]:
    """Sum per-minute totals into the minute, hour and day buckets in which they are stored.

    Each resolution has its own retention period. Buckets that are already past it are skipped.
    """
    buckets: defaultdict[tuple[int, int, int, int, str, str], Tally] = defaultdict(Tally)
    spans = [(span, kept_from(span, now)) for span in STATISTICS_KEPT_SECONDS]
    for (minute, queue, worker, model), tally in tallies.items():
        for detail in details_of(worker, model):
            by_worker = worker if detail & BY_WORKER else ""
            by_model = model if detail & BY_MODEL else ""
            for span, oldest in spans:
                if minute >= oldest:
                    buckets[span, detail, minute - minute % span, queue, by_worker, by_model].add(tally)
    return {Key(*key): tally for key, tally in buckets.items()}


def _merged(tx: Transaction, added: Mapping[Key, Tally]) -> list[BucketTotals]:
    """Add the totals in `added` to the stored statistics, and return the rows to save.

    A queue tracks at most `STATISTICS_WORKERS_MAX` workers per time bucket. Further workers are combined
    under the name `OTHER_WORKERS`.
    """
    totals: defaultdict[Key, Tally] = defaultdict(Tally)
    stored = _stored(tx, list(added))
    overflow: set[Key] = set()
    for key in sorted(added):  # a queue's own bucket comes first, then those by worker, then by model too
        target = key
        if key.detail & BY_WORKER and key not in stored:
            own = totals[Key(key.span, 0, key.start, key.queue, "", "")]
            if key.detail == BY_WORKER and own.names < STATISTICS_WORKERS_MAX:
                own.names += 1
            elif key.detail == BY_WORKER or key._replace(detail=BY_WORKER, model="") not in totals:
                target = key._replace(worker=OTHER_WORKERS)
                overflow.add(target)
        elif key in stored:
            totals[key].add(stored[key])
        totals[target].add(added[key])
    for key, row in _stored(tx, sorted(overflow - stored.keys())).items():
        totals[key].add(row)
    for tally in totals.values():
        tally.compact()
    return [BucketTotals(*key, *astuple(tally)) for key, tally in totals.items()]


def _stored(tx: Transaction, keys: list[Key]) -> dict[Key, BucketTotals]:
    rows = tx.all("statistics_keyed", keys=json_text([list(key) for key in keys])) if keys else []
    return {Key(row.span, row.detail, row.start, row.queue, row.worker, row.model): row for row in rows}


def _write_marks(tx: Transaction, counting: Counting) -> None:
    marks = counting.marks
    if ended := [task_id for task_id in counting.stored if task_id in marks and marks[task_id] is None]:
        tx.write("remove_statistics_marks", task_ids=json_text(sorted(ended)))
    if kept := [SimpleNamespace(task_id=task_id, since=since) for task_id, since in marks.items() if since]:
        tx.save_all("put_statistics_mark", kept)
