"""Decide which of a worker's tasks poll the store while they wait in place for the same limits.

Why: docs/decisions/applications.md#waiting-in-place
"""

from __future__ import annotations

import asyncio
from bisect import insort
from collections.abc import Sequence
from itertools import islice, takewhile
from typing import Final
from weakref import WeakValueDictionary

from tessera.core.system.asyncio_waits import wait_until_set
from tessera.worker.context import Context
from tessera.worker.store_access import on_call

CALLED_WAITERS: Final = 2  # by each one that leaves, so that a limit with much room fills quickly


class _Waiters(list["Waiter"]):
    """A worker's part of a line, in the store's order. A plain list allows no weak references."""


_LINES: Final[WeakValueDictionary[tuple[object, ...], _Waiters]] = WeakValueDictionary()


class Waiter:
    """A task's place among those of its worker. Use it on the worker's loop.

    Attributes:
        called: Set when the task should ask the store without delay.
        is_notified: True if the store itself calls the task.
        place: The sort key from the store. It is empty until the task joins.
    """

    def __init__(self, worker: Context, uses: Sequence[str], permit: str) -> None:
        self.called = asyncio.Event()
        self.is_notified = on_call(worker.held_lease.link.store, permit, self.called)
        self.place: list[int] = []
        self._slot = worker._slot
        self._line = _LINES.setdefault((id(worker.held_lease.link), *uses), _Waiters())

    @property
    def is_first(self) -> bool:
        """True if no task is ahead. A task that has a slot passes those that cannot get one."""
        ahead = takewhile(lambda each: each is not self, self._line)
        return all(each._slot.is_awaited and not self._slot.is_lent for each in ahead)

    @property
    def may_pass(self) -> bool:
        """True if the task is next among those that wait in place, and so may take a late task's turn."""
        return bool(self.place) and (self.is_first or (self.is_notified and self.called.is_set()))

    def join(self, place: list[int]) -> None:
        """Take a place, or move to it."""
        if self in self._line:
            if place == self.place:
                return
            self._line.remove(self)
        self.place = place
        insort(self._line, self, key=lambda each: each.place)

    def leave(self) -> None:
        """Give up the place, if there is one. Call the next tasks, unless the store will."""
        if self in self._line:
            self._line.remove(self)
            uncalled = (each for each in self._line if not each.called.is_set())
            for waiter in islice(uncalled, CALLED_WAITERS):
                if not waiter.is_notified:
                    waiter.called.set()

    async def sleep(self, seconds: float) -> bool:
        """Sleep for up to `seconds`. Return True if the task was called."""
        await wait_until_set(self.called, seconds)
        return self.called.is_set()
