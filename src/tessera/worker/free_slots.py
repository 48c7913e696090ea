"""Count a worker's free slots. A slot is the capacity to run one handler."""

from __future__ import annotations

import asyncio

from tessera.core.limits import CLAIMS_PER_BATCH_MAX


class Slots:
    """The slots that one dispatcher fills.

    Only the dispatcher takes free slots. Slots that were free when it sent a claim are therefore still free
    when the response arrives, however often the claim is repeated.
    """

    def __init__(self, size: int) -> None:
        self.size = size
        self.free = size
        self.changed = asyncio.Event()  # wakes the dispatcher
        self._appetite = 1

    @property
    def claim_limit(self) -> int:
        """The number of tasks to claim next.

        It starts at one and doubles while claims get all that they ask for. Idle workers thus share a burst
        of tasks, instead of the first one taking it all.
        """
        return min(self.free, self._appetite)

    def take(self, count: int, asked: int) -> None:
        """Take free slots for the `count` tasks of a claim whose limit was `asked`."""
        self.free -= count
        self._appetite = min(2 * self._appetite, CLAIMS_PER_BATCH_MAX) if count >= asked else 1

    def give_back(self, count: int, *, found_nothing: bool = False) -> None:
        """Free slots. Set `found_nothing` if a claim has just failed to fill them."""
        if count:
            self.free += count
            self._appetite = 1 if found_nothing else self._appetite
            self.changed.set()


class Slot:
    """An attempt's slot. Once the handler has returned, a claim for the next task can take it over."""

    __slots__ = ("_slots",)

    def __init__(self, slots: Slots) -> None:
        self._slots: Slots | None = slots

    @property
    def is_beside_free_slots(self) -> bool:
        """True if the attempt still has its slot, and the dispatcher is trying to fill others."""
        return self._slots is not None and self._slots.free > 0

    def pass_on(self) -> bool:
        """Give the slot to the caller. Return False if the attempt no longer has it."""
        slots, self._slots = self._slots, None
        return slots is not None

    def free(self) -> None:
        """Free the slot, unless it was passed on."""
        slots, self._slots = self._slots, None
        if slots is not None:
            slots.give_back(1)
