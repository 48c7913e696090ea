"""Find events in the event log by sequence number, or by time using a binary search."""

from __future__ import annotations

from tessera.queue.rows import EventMark
from tessera.storage.port import Transaction


def next_event_seq(tx: Transaction, seq: int) -> int | None:
    """Return the first existing event sequence number at or after `seq`, or None if there is none."""
    mark: EventMark | None = tx.one("event_from", seq=seq)
    return None if mark is None else mark.seq


def first_event_at(tx: Transaction, instant: int, last: int) -> int:
    """Return the sequence number of the first event at or after a time.

    Event times never decrease, so a binary search works.
    """
    low = 0
    high = last + 1
    while low < high:
        middle = (low + high) // 2
        mark: EventMark | None = tx.one("event_from", seq=middle)
        if mark is None or mark.at >= instant:
            high = middle
        else:
            low = mark.seq + 1
    return low
