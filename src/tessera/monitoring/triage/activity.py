"""The recent activity of queues, which the web UI shows and uses to update its open pages."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from tessera.access.grants import Caller
from tessera.core.limits import EVENTS_SEARCHED_MAX, SECOND_US
from tessera.core.names import EVENT_NUMBER
from tessera.core.runtime import Runtime
from tessera.monitoring.triage.rows import DoneInMinute
from tessera.queue.state.event_log import first_event_at
from tessera.storage.port import Transaction

HOUR_US: Final = 3_600 * SECOND_US
_EVENTS_READ_MAX: Final = 20_000  # after more events than this, everything counts as changed


class RecentThroughput(Struct, frozen=True):
    """The number of completed tasks per queue and minute.

    `place` is the position in the event log up to which tasks were counted. Pass it to the next call to count
    only newer completions.
    """

    minutes: list[DoneInMinute]
    place: int
    since: int | None  # the start of the counted period, if it is shorter than an hour
    now: int


def recent_throughput(
    tx: Transaction, runtime: Runtime, caller: Caller, request: int | None
) -> RecentThroughput:
    """Count how many tasks each queue completed in each minute.

    `request` is a cursor into the event log: only events after that sequence number are counted. Pass None to
    count the last hour, up to 500,000 events.
    """
    last = tx.one("last_seq").value or 0
    place = request
    since = None
    if place is None:
        place = first_event_at(tx, tx.now - HOUR_US, last) - 1
        if place < last - EVENTS_SEARCHED_MAX:
            place = last - EVENTS_SEARCHED_MAX
            since = tx.one("event_from", seq=place + 1).at
    done = tx.all(
        "done_by_minute",
        after=place,
        until=last,
        submitted=EVENT_NUMBER["submitted"],
        succeeded='%"ok":true%',
    )
    return RecentThroughput(done, last, since, tx.now)


class Snapshot(Struct, frozen=True):
    """The latest event number (`seq`), and the queues that have changed since an earlier snapshot.

    `changed` is one of:

    - A set of queue names. An event that belongs to no queue adds None to the set.
    - None, if it is unknown what has changed.
    """

    seq: int
    running: dict[str, int]  # covers progress, transcripts and steps, which write no event
    changed: frozenset[str | None] | None


def snapshot(tx: Transaction, runtime: Runtime, earlier: Snapshot | None) -> Snapshot:
    """Find out which queues have had activity since `earlier`, the result of the previous call."""
    seq = tx.one("last_seq").value or 0
    running = {row.name: row.mark for row in tx.all("marks_of_running")}
    if earlier is None or not 0 <= seq - earlier.seq <= _EVENTS_READ_MAX:
        return Snapshot(seq, running, None)
    logged = tx.all("queues_with_events", after=earlier.seq, until=seq) if seq > earlier.seq else []
    reported = {name for name, _ in running.items() ^ earlier.running.items()}
    return Snapshot(seq, running, frozenset(reported | {row.name for row in logged}))
