"""Check cheaply whether any schedule is due. Every claim runs this check."""

from __future__ import annotations

from tessera.core.limits import SECOND_US, SLOT_LATE_SECONDS
from tessera.core.runtime import Runtime
from tessera.schedules.rows import SlotClock
from tessera.storage.port import Transaction

LATE_US = SLOT_LATE_SECONDS * SECOND_US


def wall_clock(runtime: Runtime) -> int:
    """Return the wall-clock time in microseconds, rounded down to a whole second.

    If an operation runs again within the same second, it gets the same time and so sends the same query.
    """
    return runtime.now_us() // SECOND_US * SECOND_US


def is_due(clock: SlotClock, now: int) -> bool:
    """Return True if a schedule is due.

    Also return True if the wall clock was set back, because scheduled times will then occur a second time.
    """
    if clock.next_at is not None and clock.next_at <= now:
        return True
    return clock.settled_at is not None and clock.settled_at > now + LATE_US


def next_of_all(tx: Transaction, runtime: Runtime) -> SlotClock:
    """Return two store-wide times: when the next schedule is due, and when one was last processed."""
    return tx.one("slot_clock_of_all")
