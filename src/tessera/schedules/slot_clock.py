"""Check cheaply whether any schedule is due. Every claim runs this check."""

from __future__ import annotations

from tessera.core.limits import SECOND_US, SLOT_LATE_SECONDS
from tessera.core.runtime import Runtime
from tessera.schedules.rows import SlotClock
from tessera.storage.port import Transaction

LATE_US = SLOT_LATE_SECONDS * SECOND_US


def wall_clock(runtime: Runtime) -> int:
    """Return the wall-clock time truncated to seconds, so that a rerun operation repeats the same query."""
    return runtime.now_us() // SECOND_US * SECOND_US


def is_due(clock: SlotClock, now: int) -> bool:
    """Return True if a slot is due, or if the wall clock was set back so that slots repeat."""
    if clock.next_at is not None and clock.next_at <= now:
        return True
    return clock.settled_at is not None and clock.settled_at > now + LATE_US


def next_of_all(tx: Transaction, runtime: Runtime) -> SlotClock:
    """Return the `SlotClock` of all queues combined."""
    return tx.one("slot_clock_of_all")
