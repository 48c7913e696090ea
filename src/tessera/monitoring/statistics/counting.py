"""Compute per-minute statistics from task events, LLM call records and imported history.

`rollup.py` uses this module to update the stored statistics. A report uses it for recent activity that is not
in the stored statistics yet.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Final

import msgspec
from msgspec.structs import astuple

from tessera.core.canonical_json import json_text
from tessera.core.limits import SECOND_US
from tessera.core.names import EVENT_NUMBER
from tessera.core.times.timestamps import instant_us
from tessera.monitoring.statistics import histograms
from tessera.monitoring.statistics.rows import CountedEvent, UncountedChange, UncountedJob
from tessera.monitoring.statistics.tally import Source, Tally
from tessera.monitoring.triage.costs import UNKNOWN
from tessera.queue.jobs.token_counts import tokens_in

_MINUTE_US: Final = 60_000_000
_HOUR_US: Final = 60 * _MINUTE_US
_JOB_TOKENS_MAX: Final = 10**15  # a worker can report any integer, and D1 holds only 53 bits exactly
_SUCCEEDED: Final = json_text({"ok": True})


def _event_numbers(*names: str) -> frozenset[int]:
    return frozenset(EVENT_NUMBER[name] for name in names)


_CLAIMED: Final = EVENT_NUMBER["claimed"]
_SUBMITTED: Final = EVENT_NUMBER["submitted"]
_EXPIRED: Final = EVENT_NUMBER["lease_lapsed"]
_RETRIED: Final = EVENT_NUMBER["retry_scheduled"]
_DEAD: Final = EVENT_NUMBER["dead_lettered"]
_CANCELLED: Final = EVENT_NUMBER["cancelled"]
_CREATED: Final = _event_numbers("enqueued", "requeued")
_READY: Final = _event_numbers(
    "retry_scheduled", "released", "parent_ready", "dependencies_met", "resumed", "park_expired"
)
# The event types that affect statistics, as a bit mask.
EVENT_MASK: Final = sum(
    1 << number
    for number in {_CLAIMED, _SUBMITTED, _EXPIRED, _DEAD, _CANCELLED, *_CREATED, *_READY}
    | _event_numbers("parked", "split")
)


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
                tally.expired += kind == _EXPIRED
                tally.dead += kind == _DEAD
                tally.opened -= kind in (_DEAD, _CANCELLED)
                if since is not None and kind not in (_EXPIRED, _CANCELLED):
                    tally.seen_at = at
                marks[task_id] = at if kind in _READY else None
        for (start, queue, worker), (tally, waits, runs) in sources.items():
            tally.waits = histograms.histogram_of(waits)
            tally.runs = histograms.histogram_of(runs)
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
