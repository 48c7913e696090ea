"""Update the statistics in the background, pausing between batches so that other writes can run."""

from __future__ import annotations

import asyncio
from typing import Final

from tessera.access.grants import OWNER
from tessera.api.operations import SURFACE
from tessera.core.errors import TesseraError
from tessera.core.loggers import get_logger
from tessera.core.models import Nothing
from tessera.storage.port import AsyncEngine

log = get_logger("tessera.service")

ROLLUP_SECONDS: Final = 2
# D1 bills every request and written row. Reports include what is not counted yet, so they stay current.
BILLED_ROLLUP_SECONDS: Final = 60
BILLED_IDLE_SECONDS: Final = 300


async def run_rollup_timer(engine: AsyncEngine, *, is_billed: bool) -> None:
    """Periodically add new events and LLM calls to the statistics tables, until cancelled.

    With `is_billed`, updates are less frequent, because the database charges for each request.
    """
    update = SURFACE["update_statistics"].run()
    clock = asyncio.get_running_loop().time
    rest, idle = (
        (BILLED_ROLLUP_SECONDS, BILLED_IDLE_SECONDS) if is_billed else (ROLLUP_SECONDS, ROLLUP_SECONDS)
    )
    pause: float = rest
    while True:
        await asyncio.sleep(pause)
        pause = rest
        started = clock()
        try:
            updated = await engine.submit(update, OWNER, Nothing())
        except TesseraError as error:
            log.warning("could not update the statistics, and will retry: %s: %s", error.code, error)
        except Exception:
            log.exception("could not update the statistics, and will retry")
        else:
            if updated.more:  # catching up takes at most half of the writer's time
                pause = min(rest, clock() - started)
            elif not updated.counted:
                pause = idle
