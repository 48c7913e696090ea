"""Work that continues after its attempt has ended, such as charging a call that a thread was still making."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from functools import cached_property
from typing import Any, Final

SETTLE_SECONDS: Final = 1.0  # how long an exiting worker waits for work that is not known to matter
REPORT_SECONDS: Final = 5.0  # for the last requests, once the work has been asked to end


class Background:
    """The coroutines that a worker waits for before it exits. They occupy none of its slots.

    Attributes:
        is_closed: True once nothing more can be started.
    """

    def __init__(self) -> None:
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._is_hurried = self.is_closed = False

    @cached_property
    def exiting(self) -> asyncio.Future[None]:
        """Resolves shortly after the last attempt of a stopping worker has ended."""
        return asyncio.Future()

    @cached_property
    def expired(self) -> asyncio.Future[None]:
        """Resolves when the worker cannot wait any longer."""
        return asyncio.Future()

    def start(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine. Call this on the worker's loop."""
        self._tasks[task := asyncio.Task(work)] = None
        task.add_done_callback(self._tasks.pop)

    def hurry(self) -> None:
        """End the grace period."""
        self._is_hurried = True

    async def finish(self, grace_seconds: float) -> None:
        """Wait for the coroutines, ask them to end, and cancel those that do not."""
        await self._wait(SETTLE_SECONDS)
        self.exiting.set_result(None)
        while self._tasks and not self._is_hurried and (grace_seconds := grace_seconds - SETTLE_SECONDS) > 0:
            await self._wait(SETTLE_SECONDS)
        self.expired.set_result(None)
        await self._wait(REPORT_SECONDS)
        self.is_closed = True
        for task in self._tasks:
            task.cancel()
        await self._wait(SETTLE_SECONDS)

    async def _wait(self, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while self._tasks:
                    await asyncio.wait(self._tasks)
