"""Keep a lookup from failing or stalling a claim. The task is already leased, so its agent must get it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from tessera.core.errors import TesseraError
from tessera.core.loggers import get_logger

log = get_logger("tessera.mcp")
LOOKUP_SECONDS_MAX: Final = 8


@asynccontextmanager
async def optional_lookup() -> AsyncIterator[None]:
    """Abandon the block if it fails or takes too long."""
    try:
        async with asyncio.timeout(LOOKUP_SECONDS_MAX):
            yield
    except (TesseraError, TimeoutError):
        pass  # for example, the key lacks a scope
    except Exception:
        log.exception("cannot look up the background of a task; continuing without it")
