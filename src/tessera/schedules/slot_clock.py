"""Whether a schedule has a slot to settle, and when the next one is. Every claim asks."""

from __future__ import annotations

from functools import partial

from tessera.core.clock_and_chance import Runtime
from tessera.core.limits import SECOND_US, SLOT_LATE_SECONDS
from tessera.schedules.rows import SlotClock
from tessera.storage.port import Overdue, Transaction

LATE_US = SLOT_LATE_SECONDS * SECOND_US


def settled(tx: Transaction, runtime: Runtime, queue: int) -> None:
    """Go on only if no schedule of the queue has a slot to settle."""
    clock: SlotClock = tx.one("slot_clock", queue=queue)
    if (clock.next_at is not None or clock.settled_at is not None) and is_due(clock, wall_clock(runtime)):
        raise Overdue(partial(_settle, queue))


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


def next_due(tx: Transaction, runtime: Runtime, queue: int) -> int | None:
    """When the next slot of a queue is, as an instant of the store's clock."""
    clock: SlotClock = tx.one("slot_clock", queue=queue)
    return None if clock.next_at is None else tx.now + clock.next_at - runtime.now_us()


def _settle(queue: int, tx: Transaction, runtime: Runtime) -> int:
    from tessera.schedules.making import settle_schedules  # here, for most claims make no task

    return settle_schedules(queue, tx, runtime)
