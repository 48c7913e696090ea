"""Count a worker's free slots. A slot is the capacity to run one handler."""

from __future__ import annotations

import asyncio

from tessera.core.limits import CLAIMS_PER_BATCH_MAX


class Slots:
    """A count of free concurrency slots. Each running task occupies one slot.

    Only one coroutine may claim tasks for the free slots, because a slot still counts as free while a claim
    request is in flight.
    """

    def __init__(self, size: int) -> None:
        self.size = size
        self.free = size
        self.changed = asyncio.Event()  # wakes the dispatcher
        self._appetite = 1

    @property
    def claim_limit(self) -> int:
        """The number of tasks to claim next.

        The number starts at one, and doubles each time a claim gets as many tasks as it asked for. Starting
        small keeps one worker from taking a whole burst of tasks while others are idle.
        """
        return min(self.free, self._appetite)

    def take(self, count: int, asked: int) -> None:
        """Occupy one slot for each of `count` newly claimed tasks.

        `asked` is the number of tasks that the claim requested. If `count` reaches `asked`, the next claim
        may ask for twice as many.
        """
        self.free -= count
        self._appetite = min(2 * self._appetite, CLAIMS_PER_BATCH_MAX) if count >= asked else 1

    def give_back(self, count: int, *, found_nothing: bool = False) -> None:
        """Free up capacity for the worker to run `count` more tasks.

        Set `found_nothing` if a claim has just found no tasks for these slots. The next claim then asks for
        only one task.
        """
        if count:
            self.free += count
            self._appetite = 1 if found_nothing else self._appetite
            self.changed.set()


class Slot:
    """A worker's capacity to run one task. A worker with `parallel=4` has four slots.

    When the task's handler returns, the slot is either freed or reserved for the worker's next task.
    """

    __slots__ = ("_slots",)

    def __init__(self, slots: Slots) -> None:
        self._slots: Slots | None = slots

    @property
    def is_beside_free_slots(self) -> bool:
        """True if this slot is occupied and the worker has at least one free slot."""
        return self._slots is not None and self._slots.free > 0

    def pass_on(self) -> bool:
        """Reserve a finished task's concurrency slot for the worker's next task. Return True on success.

        Returns False if the slot was already freed or reserved.
        """
        slots, self._slots = self._slots, None
        return slots is not None

    def free(self) -> None:
        """Free this concurrency slot, so that the worker can run another task.

        Does nothing if the slot is already free, or if `pass_on` has reserved it for the next task.
        """
        slots, self._slots = self._slots, None
        if slots is not None:
            slots.give_back(1)
