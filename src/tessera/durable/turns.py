"""Deliver the results of concurrent steps one at a time, in the same order on every replay.

Otherwise a replay could pick a different winner of a race, or swap the results of two identical steps.

Each result is recorded with its "turn", its place in the order of finishing. Results are delivered lowest
turn first, with a few event loop iterations in between so that the receiving code can run. Gaps in the
numbers are skipped: if the code has changed, a recorded step may never be called, and waiting for it would
hang.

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
    """Makes concurrent steps return one at a time, in the same order on every replay.

    A step's "turn" is its place in the order in which the steps originally finished. Of the steps that are
    waiting to return, the one with the lowest turn goes next.
    """

    def __init__(self) -> None:
        self._waiting: list[tuple[Turn, int, asyncio.Future[None], asyncio.Future[Any] | None]] = []
        self._arrivals = count()
        self._releasing: asyncio.Task[None] | None = None

    async def wait(self, turn: Turn, request: asyncio.Future[Any] | None = None) -> None:
        """Wait until the calling step may return its result, so that replays keep the original order.

        Args:
            turn: The step's place in that order, lowest first.
            request: A store request to wait for as well. If the request fails, its exception is raised.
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
        """Wait until all pending calls to `wait()` have been released."""
        if self._releasing is not None:
            await self._releasing
