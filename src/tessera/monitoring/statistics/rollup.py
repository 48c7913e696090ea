"""Keep the stored statistics (totals per minute, hour and day) up to date.

Each transaction adds one batch of new events and LLM call records. It also saves its position in the event
log, so everything is counted exactly once.

`Counting` turns such a batch into totals. A report also uses it, for recent activity that is not in the
stored statistics yet.

A *job* is the record of one LLM call. A task's *mark* is the time at which it last started waiting or
running, from which the next duration is measured. A *span* is a resolution in seconds, such as 60.

Why: docs/decisions/web-ui.md#statistics-follow-the-event-log
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from types import SimpleNamespace
from typing import Final

import msgspec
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
from tessera.core.names import EVENT_NUMBER
from tessera.core.runtime import Runtime
from tessera.core.timestamps import instant_us
from tessera.monitoring.statistics.models import StatisticsUpdated
from tessera.monitoring.statistics.rows import (
    BucketTotals,
    CountedEvent,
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
    histogram_of,
)
from tessera.monitoring.triage.costs import UNKNOWN
from tessera.queue.state.stored_jobs import tokens_in
from tessera.storage.port import Transaction

STATISTICS_WORKERS_MAX: Final = 500  # worker names per queue and bucket; further workers share one name
_PRUNED_MAX = 2 * (STATISTICS_EVENTS_PAGE + 6 * STATISTICS_JOBS_PAGE)  # as many rows as a page can add
_MINUTE_US: Final = 60_000_000
_HOUR_US: Final = 60 * _MINUTE_US
_JOB_TOKENS_MAX: Final = 10**15  # a worker can report any integer, and D1 holds only 53 bits exactly
_SUCCEEDED: Final = json_text({"ok": True})

_CLAIMED: Final = EVENT_NUMBER["claimed"]
_SUBMITTED: Final = EVENT_NUMBER["submitted"]
_EXPIRED: Final = EVENT_NUMBER["lease_lapsed"]
_RETRIED: Final = EVENT_NUMBER["retry_scheduled"]
_DEAD: Final = EVENT_NUMBER["dead_lettered"]
_CANCELLED: Final = EVENT_NUMBER["cancelled"]
_CREATED: Final = frozenset({EVENT_NUMBER["enqueued"], EVENT_NUMBER["requeued"]})
_READY: Final = frozenset(
    EVENT_NUMBER[name]
    for name in ("retry_scheduled", "released", "parent_ready", "dependencies_met", "resumed", "park_expired")
)
_WAITING: Final = frozenset({EVENT_NUMBER["parked"], EVENT_NUMBER["split"]})
_COUNTED: Final = {_CLAIMED, _SUBMITTED, _EXPIRED, _DEAD, _CANCELLED, *_CREATED, *_READY, *_WAITING}
EVENT_MASK: Final = sum(1 << number for number in _COUNTED)  # the event types that affect statistics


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
    buckets = _merge_with_stored(tx, _by_bucket(counting.tallies, tx.now))
    runtime.crash_point("update_statistics.read")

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
    runtime.crash_point("update_statistics.written")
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


def _merge_with_stored(tx: Transaction, added: Mapping[Key, Tally]) -> list[BucketTotals]:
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
            queue_total = totals[Key(key.span, 0, key.start, key.queue, "", "")]
            # `names` counts the workers that have a row of their own in this bucket.
            if key.detail == BY_WORKER and queue_total.names < STATISTICS_WORKERS_MAX:
                queue_total.names += 1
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
    """Save the new marks, and delete those of tasks that are no longer waiting or running."""
    marks = counting.marks
    ended = [task_id for task_id in counting.stored if task_id in marks and marks[task_id] is None]
    if ended:
        tx.write("remove_statistics_marks", task_ids=json_text(sorted(ended)))
    kept = [SimpleNamespace(task_id=task_id, since=since) for task_id, since in marks.items() if since]
    if kept:
        tx.save_all("put_statistics_mark", kept)


class Counting:
    """Accumulates statistics per minute, queue, worker and model from one batch of events.

    Attributes:
        tallies: The totals so far.
        marks: The time at which each task started waiting or running, by task id. None means that the task is
            doing neither.
        stored: The ids of the tasks that already have such a time in the database.
    """

    def __init__(self, minutes_from: int = 0) -> None:
        """Create an empty accumulator.

        `minutes_from` is a Unix time in seconds. Events before that time are grouped by hour instead of by
        minute, which is faster.
        """
        self._minutes_from_us = minutes_from * SECOND_US
        self.tallies: defaultdict[Source, Tally] = defaultdict(Tally)
        self.marks: dict[str, int | None] = {}
        self.stored: set[str] = set()

    def add_events(self, events: Iterable[CountedEvent]) -> None:
        """Add task events to the counters in `self.tallies`. Pass them oldest first, with no gaps."""
        marks = self.marks
        minutes_from = self._minutes_from_us
        sources: defaultdict[tuple[int, int, str | None], tuple[Tally, list[int], list[int]]]
        sources = defaultdict(lambda: (Tally(), [], []))
        for at, kind, queue, task_id, worker, data, marked, created_at in map(astuple, events):
            start = at // _MINUTE_US * 60 if at >= minutes_from else at // _HOUR_US * 3_600
            tally, waits, runs = sources[start, queue, worker]
            if kind in _CREATED:
                tally.opened += 1
                continue
            if marked is not None:
                self.stored.add(task_id)
            since = marks.get(task_id, marked)
            if kind == _CLAIMED:
                since = since or created_at
                if since is not None:
                    waits.append(at - (since if data is None else max(since, _delayed_until(data))))
                marks[task_id] = tally.seen_at = at
            elif kind == _SUBMITTED:
                if data == _SUCCEEDED:  # a failure is counted at the event that follows it
                    tally.done += 1
                    tally.opened -= 1
                    marks[task_id] = None
                    if since is not None:
                        runs.append(at - since)
                tally.seen_at = at
            else:
                if worker is not None and kind in (_RETRIED, _DEAD):
                    tally.failed += 1
                    if since is not None:  # an expired lease has no mark left, and so no run time
                        runs.append(at - since)
                # Each comparison counts as 1 if it is true.
                tally.expired += kind == _EXPIRED
                tally.dead += kind == _DEAD
                tally.opened -= kind in (_DEAD, _CANCELLED)
                if since is not None and kind not in (_EXPIRED, _CANCELLED):
                    tally.seen_at = at
                marks[task_id] = at if kind in _READY else None
        for (start, queue, worker), (tally, waits, runs) in sources.items():
            tally.waits = histogram_of(waits)
            tally.runs = histogram_of(runs)
            self.tallies[start, queue, worker or "", ""].add(tally)

    def add_job(self, job: UncountedJob) -> int:
        """Add an LLM call's cost and tokens to the totals, and return its number of tokens.

        A call is counted again when its record changes. The new values then replace the old ones.
        """
        minute = job.created_at // _MINUTE_US * 60
        worker = job.worker or UNKNOWN
        if job.counted_queue is not None:
            old = self.tallies[minute, job.counted_queue, worker, job.model]
            old.jobs -= 1
            old.unpriced -= job.counted_usd is None
            old.cost_usd -= job.counted_usd or 0
            old.tokens -= job.counted_tokens or 0
        tokens = max(-_JOB_TOKENS_MAX, min(_JOB_TOKENS_MAX, tokens_in(job.usage)))
        new = self.tallies[minute, job.queue, worker, job.model]
        new.jobs += 1
        new.unpriced += job.cost_usd is None
        new.cost_usd += job.cost_usd or 0
        new.tokens += tokens
        new.seen_at = max(new.seen_at, job.created_at)
        return tokens

    def add_change(self, change: UncountedChange) -> None:
        """Add counts that do not come from the event log, such as an imported task's past attempts."""
        worker = change.worker or (UNKNOWN if change.jobs else "")
        self.tallies[change.at // _MINUTE_US * 60, change.queue, worker, change.model].add(
            Tally(
                done=change.done,
                failed=change.failed,
                dead=change.dead,
                opened=change.opened,
                jobs=change.jobs,
                unpriced=change.unpriced,
                cost_usd=change.cost_usd,
                seen_at=change.at if worker else 0,
            )
        )


def _delayed_until(data: str) -> int:
    """Return the time at which a claimed task's delay or backoff ended, or 0 if it had none."""
    not_before = msgspec.json.decode(data).get("not_before")
    return 0 if not_before is None else instant_us(not_before)
