"""The recent throughput of queues, for the web UI."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from tessera.access.grants import Caller
from tessera.core.limits import EVENTS_SEARCHED_MAX, SECOND_US
from tessera.core.names import EVENT_NUMBER
from tessera.core.runtime import Runtime
from tessera.monitoring.triage.rows import DoneInMinute
from tessera.queue.state.event_search import first_event_at
from tessera.storage.port import Transaction

HOUR_US: Final = 3_600 * SECOND_US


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
