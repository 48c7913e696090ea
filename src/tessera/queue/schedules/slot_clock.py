"""Check cheaply whether any schedule is due. Every claim runs this check."""

from __future__ import annotations

from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.queue.schedules.rows import SlotClock
from tessera.storage.port import Transaction

SLOT_LATE_SECONDS: Final = 60  # a schedule slot counts as missed if it has no task after this long

LATE_US = SLOT_LATE_SECONDS * SECOND_US


def next_of_all(tx: Transaction, runtime: Runtime) -> SlotClock:
    """Return when any schedule in the store is next due, and when a schedule last ran."""
    return tx.one("slot_clock_of_all")


def wall_clock(runtime: Runtime) -> int:
    """Return the wall-clock time in microseconds, rounded down to a whole second.

    Schedules are only due on whole seconds, so no precision is lost.
    """
    # Rounding keeps SQL parameters stable, so an operation that is rerun can reuse cached query results.
    return runtime.now_us() // SECOND_US * SECOND_US


def is_due(clock: SlotClock, now: int) -> bool:
    """Return True if the schedules need processing at `now`.

    That is the case when a run is due. It is also the case after the system clock was set back, because the
    next run times must be recomputed.
    """
    if clock.next_at is not None and clock.next_at <= now:
        return True
    return clock.settled_at is not None and clock.settled_at > now + LATE_US
