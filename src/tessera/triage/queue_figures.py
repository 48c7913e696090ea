"""What pages tell of queues beside their counts: what was done lately, and which dead tasks need nobody."""

from __future__ import annotations

from collections import Counter
from typing import Final

from msgspec import Struct

from tessera.access.grants import Caller
from tessera.core.clock_and_chance import Runtime
from tessera.core.limits import EVENTS_SEARCHED_MAX, FAILURES_LOOKED_MAX, SECOND_US
from tessera.core.names import EVENT_NUMBER
from tessera.lineage.lineages import Lineages
from tessera.queue.dashboard_queries import first_line_at
from tessera.storage.port import Transaction
from tessera.triage.rows import DoneInMinute, HandledDead

HOUR_US: Final = 3_600 * SECOND_US


class DoneLately(Struct, frozen=True):
    """How many tasks each queue did in each minute, as a stretch of the log tells that ends at `place`."""

    minutes: list[DoneInMinute]
    place: int
    since: int | None  # from when on that is all there was, if that is not the whole hour
    now: int


def done_lately(tx: Transaction, runtime: Runtime, caller: Caller, ask: int | None) -> DoneLately:
    """What was done since a place in the log; without one in the last hour, or in the latest half a million
    lines if that is less.
    """
    last = tx.one("last_seq").value or 0
    place, since = ask, None
    if place is None:
        place = first_line_at(tx, tx.now - HOUR_US, last) - 1
        if place < last - EVENTS_SEARCHED_MAX:
            place = last - EVENTS_SEARCHED_MAX
            since = tx.one("event_from", seq=place + 1).at
    done = tx.all(
        "done_by_minute", after=place, until=last, submitted=EVENT_NUMBER["submitted"], well='%"ok":true%'
    )
    return DoneLately(done, last, since, tx.now)


def settled_dead(tx: Transaction, runtime: Runtime, caller: Caller, ask: None) -> dict[str, int]:
    """How many dead tasks of each queue need nobody, because their work goes on or somebody has dismissed
    them: of the newest 5,000 of each kind. Those further back count as if they needed somebody.
    """
    rows: list[HandledDead] = tx.all("settled_dead", limit=FAILURES_LOOKED_MAX)
    lineages = Lineages(tx, (row.serial for row in rows if row.cancel_reason is None))
    resolved = (row for row in rows if row.cancel_reason is not None or lineages.successor(row.serial))
    return dict(Counter(row.name for row in resolved))
