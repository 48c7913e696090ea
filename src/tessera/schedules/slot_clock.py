"""Whether a schedule has a slot to settle, and when the next one is. Every claim asks."""

from __future__ import annotations

from tessera.core.clock_and_chance import Runtime
from tessera.core.limits import SECOND_US, SLOT_LATE_SECONDS
from tessera.schedules.rows import SlotClock
from tessera.storage.port import Transaction

LATE_US = SLOT_LATE_SECONDS * SECOND_US


def wall_clock(runtime: Runtime) -> int:
    """This machine's time in whole seconds, as slots are: so a verb that runs again asks for the same."""
    return runtime.now_us() // SECOND_US * SECOND_US


def is_due(clock: SlotClock, now: int) -> bool:
    """Whether a slot has come, or the wall clock was put back, so that slots come again."""
    if clock.next_at is not None and clock.next_at <= now:
        return True
    return clock.settled_at is not None and clock.settled_at > now + LATE_US


def next_of_all(tx: Transaction, runtime: Runtime) -> SlotClock:
    """A look: the same for every queue together."""
    clock: SlotClock = tx.one("slot_clock_of_all")
    return clock
