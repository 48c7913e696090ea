"""Notice new tasks for a worker whose claims are too costly to repeat after every commit."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from tessera.client import AsyncTessera
from tessera.core.errors import TesseraError
from tessera.worker.store_access import LoopTransport

ARRIVAL_CHECK_SECONDS: Final = 0.04


async def watch_arrivals(
    store: AsyncTessera, queues: Sequence[str], on_arrival: Callable[[], object]
) -> None:
    """Call `on_arrival` whenever the counts of `queues` change while a task is ready, until cancelled.

    This is only a hint, which a service never gives. The worker must also poll.
    """
    transport = store.door
    seen = None
    while isinstance(transport, LoopTransport):
        await asyncio.sleep(ARRIVAL_CHECK_SECONDS)
        if not await transport.has_changed(queues):
            continue
        with suppress(TesseraError):  # the next claim reports it
            backlogs = [await store.backlog(queue) for queue in queues]
            counts = [(each.ready, each.leased) for each in backlogs]
            if counts != seen and any(each.ready for each in backlogs):
                on_arrival()
            seen = counts
