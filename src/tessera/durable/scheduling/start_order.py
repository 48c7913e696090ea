"""Start the coroutines of `asyncio.as_completed` in the same order in every run.

It starts them in the order of a set, which depends on their addresses. Behind a semaphore, a replay would
then let other branches go first, and could not deliver the results in their original order.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable
from functools import partial
from itertools import islice
from types import FrameType
from typing import Any, Final

from tessera.durable.history.branches import Branch, outline
from tessera.durable.running.unwinding import stack
from tessera.durable.scheduling.tasks import Branches

_STARTERS: Final = ("as_completed", "_AsCompletedIterator.__init__")  # the latter since Python 3.13
_FRAMES_MAX: Final = 13  # between those and this module


class StartOrder:
    """Exchanges the first callbacks of the tasks that one call of `as_completed` creates."""

    def __init__(self, branches: Branches) -> None:
        self._branches = branches
        self._alike = dict[str, list[Branch]]()
        self._starter: FrameType | None = None
        self._ranks: dict[int, int] = {}
        self._waiting: list[Any] = []  # a heap

    def place(self, task: asyncio.Task[Any], start: Callable[[], None]) -> Callable[[], None] | None:
        """Return a callback to schedule instead of a new task's `start`, or None to keep that."""
        library = [frame for frame in islice(stack(), _FRAMES_MAX) if frame.f_globals is vars(asyncio.tasks)]
        starter = next((each for each in library if each.f_code.co_qualname in _STARTERS), None)
        if starter is None:
            return None
        if starter is not self._starter:
            given = starter.f_locals.get("fs") or starter.f_locals.get("aws") or ()
            self._ranks = {id(_frame_of(each)): rank for rank, each in enumerate(given)}
            self._starter = starter
            self._waiting = []
            self._alike = {}
        frame = _frame_of(task.get_coro())
        waiting = self._waiting
        # The arguments come first, because a generator of coroutines is used up by now.
        rank = repr(frame and outline(frame)), self._ranks.get(id(frame), -1), len(waiting)
        alike = self._alike.setdefault(rank[0], [])
        alike.append(self._branches.of(task))
        heapq.heappush(waiting, (rank, start, task, alike))
        return partial(self._start_next, waiting)

    def _start_next(self, waiting: list[Any]) -> None:
        _, start, task, alike = heapq.heappop(waiting)
        self._branches.by_task[task] = alike.pop(0)  # branches that look alike are numbered in this order too
        start()


def _frame_of(coroutine: object) -> FrameType | None:
    return getattr(coroutine, "cr_frame", None)
