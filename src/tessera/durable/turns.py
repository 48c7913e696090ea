"""Deliver the results of concurrent steps one at a time, in the same order on every replay.

Otherwise a replay could pick a different winner of a race, or swap the results of two identical steps.

Each result is recorded with its "turn", its place in the order of finishing. After a few iterations of the
event loop, the waiting result with the lowest turn is delivered. Missing turns are skipped, because changed
code may never ask for them and the replay would hang.

Why: docs/decisions/durable.md
"""

from __future__ import annotations

import asyncio
import heapq
from itertools import count
from typing import Any, Final

# How many iterations of the event loop an outcome gets to reach its branch's next call.
SETTLE_ITERATIONS: Final = 12
Turn = tuple[int, int]  # the run in which an outcome arrived, and its rank in that run


class Turns:
    """A priority queue that lets concurrent steps return one at a time, in their recorded order.

    A step's place in that order is its "turn". A turn that no step is waiting for is skipped.
    """

    def __init__(self) -> None:
        self._waiting: list[tuple[Turn, int, asyncio.Future[None], asyncio.Future[Any] | None]] = []
        self._arrivals = count()
        self._releasing: asyncio.Task[None] | None = None

    async def wait(self, turn: Turn, request: asyncio.Future[Any] | None = None) -> None:
        """Block until the waiting steps with a lower `turn` have returned and `request` is done.

        If `request` fails, raise its exception.
        """
        released: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        heapq.heappush(self._waiting, (turn, next(self._arrivals), released, request))
        if self._releasing is None:
            self._releasing = asyncio.create_task(self._release_all())
        await released

    async def _release_all(self) -> None:
        while self._waiting:
            for _ in range(SETTLE_ITERATIONS):
                await asyncio.sleep(0)
            _, _, released, request = heapq.heappop(self._waiting)
            try:
                if request is not None:
                    await request
            except Exception as error:  # passed on to the branch
                if not released.done():
                    released.set_exception(error)
            if not released.done():
                released.set_result(None)
        self._releasing = None

    async def close(self) -> None:
        """Wait until every queued step has been released and its store request has finished."""
        if self._releasing is not None:
            await self._releasing
