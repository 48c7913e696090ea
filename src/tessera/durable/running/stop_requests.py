"""Watch for a call of `Handle.stop`, while a task runs steps that have the option `stoppable`.

A stop is how a chat's user interrupts the reply that a model is writing. It stays in force until the task
receives its next message. The store reports it along with the task's messages, so this module polls those.

Why: docs/decisions/applications.md#stopping-a-reply
"""

from __future__ import annotations

import asyncio
from typing import Final

from tessera.durable.history.journal import Journal
from tessera.worker.held_lease import HeldLease

POLL_SECONDS: Final = 0.2


class Stops:
    """Polls for stop requests on behalf of one run of a task function. Use it on the worker's event loop."""

    def __init__(self, held: HeldLease, journal: Journal) -> None:
        self._held = held
        self._journal = journal
        self._polling = asyncio.Lock()
        self._stops_seen = 0  # how often a poll has found a stop

    async def is_requested(self) -> bool:
        """Return True if a stop is in force."""
        # Receiving a message ends a stop, so the store must first learn what the task has received.
        await self._journal.flush(until=self._journal.barrier)
        return await self._read_is_stopped()

    async def _read_is_stopped(self) -> bool:
        store = self._held.link.store
        task_id = self._held.lease.task_id
        return (await self._held.request(lambda _: store.task_messages(task_id, limit=0))).is_stopped

    async def wait(self) -> None:
        """Return when a stop is in force. Only one of the waiting steps polls the store."""
        seen_before = self._stops_seen
        async with self._polling:
            while self._stops_seen == seen_before:
                await asyncio.sleep(POLL_SECONDS)
                if await self._read_is_stopped():
                    self._stops_seen += 1
