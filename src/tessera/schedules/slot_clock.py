"""Check cheaply whether any schedule is due. Every claim runs this check."""

from __future__ import annotations

from tessera.core.limits import SECOND_US, SLOT_LATE_SECONDS
from tessera.core.runtime import Runtime
from tessera.schedules.rows import SlotClock
from tessera.storage.port import Transaction

LATE_US = SLOT_LATE_SECONDS * SECOND_US


def wall_clock(runtime: Runtime) -> int:
    """Return the wall-clock time in microseconds, rounded down to a whole second.

    The time is used as a query parameter. With rounding, an operation that is rerun within the same second
    sends the same query, so a backend can reuse the result that it has already fetched.
    """
    return runtime.now_us() // SECOND_US * SECOND_US


def is_due(clock: SlotClock, now: int) -> bool:
    """Return True if a schedule is due, or if the wall clock was set back.

    After the clock is set back, scheduled times that had already passed occur again.
    """
    if clock.next_at is not None and clock.next_at <= now:
        return True
    return clock.settled_at is not None and clock.settled_at > now + LATE_US


def next_of_all(tx: Transaction, runtime: Runtime) -> SlotClock:
    """Return when the store's next schedule is due, and when any schedule was last processed."""
    return tx.one("slot_clock_of_all")
