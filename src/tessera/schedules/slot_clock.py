"""Check cheaply whether any schedule is due. Every claim runs this check."""

from __future__ import annotations

from tessera.core.limits import SECOND_US, SLOT_LATE_SECONDS
from tessera.core.runtime import Runtime
from tessera.schedules.rows import SlotClock
from tessera.storage.port import Transaction

LATE_US = SLOT_LATE_SECONDS * SECOND_US


def wall_clock(runtime: Runtime) -> int:
    """Return the wall-clock time in microseconds, rounded down to a whole second.

    Schedules are only due on whole seconds, so no precision is lost. The time is used as a query parameter,
    and rounding lets an operation that is rerun within the same second send the same query.
    """
    return runtime.now_us() // SECOND_US * SECOND_US


def is_due(clock: SlotClock, now: int) -> bool:
    """Return True if the schedules need processing at `now`.

    They do if a run is due. They also do if the wall clock was set back, because their next run times must
    then be recomputed.
    """
    if clock.next_at is not None and clock.next_at <= now:
        return True
    return clock.settled_at is not None and clock.settled_at > now + LATE_US


def next_of_all(tx: Transaction, runtime: Runtime) -> SlotClock:
    """Return the next due time and the last processing time across all schedules in the store."""
    return tx.one("slot_clock_of_all")
