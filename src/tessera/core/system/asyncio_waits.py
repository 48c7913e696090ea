"""Wait for events, and for cancelled tasks, on an asyncio event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import Any


async def wait_until_set(event: asyncio.Event, seconds: float | None) -> bool:
    """Wait for `event`, for at most `seconds`. Return False on timeout."""
    try:
        async with asyncio.timeout(seconds):
            return await event.wait()
    except TimeoutError:
        return False


async def cancel_all(tasks: Collection[asyncio.Future[Any]]) -> None:
    """Cancel `tasks` and wait until they have ended. Their results and errors are discarded."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
