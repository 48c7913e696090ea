"""Follow the costs that a plain command records in the store, and stop it when no budget is left."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any, Final

from tessera.changes.usage import total_of
from tessera.core.errors import TesseraError
from tessera.core.limits import PAGE_MAX
from tessera.core.operations.paging import all_items
from tessera.team.agents.costs.shares import Share
from tessera.worker import Context, Release

POLL_SECONDS_MIN: Final = 0.2
POLL_SECONDS_MAX: Final = 5.0
BACKOFF: Final = 1.1  # so the delay is about a tenth of the time since the last report


async def _run_within_budget(share: Share, context: Context, command: Coroutine[Any, Any, Any]) -> Any:
    """Return the outcome of `command`, or `Release` if it was stopped for lack of budget."""
    running = asyncio.ensure_future(command)
    must_stop = False
    seconds = POLL_SECONDS_MIN
    try:
        while not (await asyncio.wait({running}, timeout=seconds))[0]:
            if must_stop:  # only now, because a command often exits right after its last report
                return Release()
            before = share.charged
            must_stop = await asyncio.to_thread(_charge, share, context)
            seconds = (
                min(seconds * BACKOFF, POLL_SECONDS_MAX) if share.charged == before else POLL_SECONDS_MIN
            )
        return running.result()
    except asyncio.CancelledError:
        running.cancel()
        return await running  # during a shutdown, a command that has finished keeps its result
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        await asyncio.to_thread(_charge, share, context)


def _charge(share: Share, context: Context) -> bool:
    """Charge what the command has recorded under this lease. Return True if it must stop.

    A stopped command starts over. So it is not stopped for a single final bill, nor before it has come
    further than its earlier attempts, which would keep it from ever finishing.
    """
    lease = context.lease
    with suppress(TesseraError):
        jobs = list(all_items(context.store.jobs, lease.task_id, limit=PAGE_MAX))
        own = [job for job in jobs if job.fencing_token == lease.fencing_token]
        used = total_of((job.cost_usd, job.usage) for job in own)
        earlier = total_of((job.cost_usd, job.usage) for job in jobs if job not in own)
        billed = [job.status for job in own if job.cost_usd or job.usage]
        is_further = used.usd > earlier.usd or used.tokens > earlier.tokens
        return share.report(used.usd, used.tokens) and is_further and billed != ["completed"]
    return False
