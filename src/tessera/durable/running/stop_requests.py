"""Watch for a request to stop the current reply, while a task has stoppable steps.

Why: docs/decisions/applications.md#stopping-a-reply
"""

from __future__ import annotations

import asyncio
from typing import Final

from tessera.durable.history.journal import Journal
from tessera.worker.held_lease import HeldLease

POLL_SECONDS: Final = 0.2


class Stops:
    """Reads the stops of one run. Call its methods on the worker's loop."""

    def __init__(self, held: HeldLease, journal: Journal) -> None:
        self._held = held
        self._journal = journal
        self._turn = asyncio.Lock()
        self._sightings = 0  # how often a poll has found a stop

    async def is_requested(self) -> bool:
        """Return True if a stop is in force."""
        await self._journal.flush(self._journal.barrier)  # a message that has been received ends a stop
        return await self._read()

    async def _read(self) -> bool:
        store = self._held.link.store
        task_id = self._held.lease.task_id
        return (await self._held.request(lambda _: store.task_messages(task_id, limit=0))).is_stopped

    async def wait(self) -> None:
        """Return when a stop is in force. Only one of the waiting steps polls the store."""
        before = self._sightings
        async with self._turn:
            while self._sightings == before:
                await asyncio.sleep(POLL_SECONDS)
                self._sightings += await self._read()
