"""The readiness probe, with which a load balancer checks that this node can use its store."""

from __future__ import annotations

import asyncio

from tessera.access.guard import Guarded
from tessera.core.errors import TesseraError, Unavailable
from tessera.core.models import Nothing
from tessera.maintenance.health import check_tables
from tessera.server.authentication import ANONYMOUS
from tessera.server.http import responses
from tessera.storage.port import AsyncEngine

_CHECK = Guarded(check_tables, provisional=True)


class Readiness:
    """Serves the probe. Concurrent requests share one query, so that they do not pile up during an outage."""

    def __init__(self, engine: AsyncEngine) -> None:
        self._engine = engine
        self._check: asyncio.Task[TesseraError | None] | None = None

    async def respond(self) -> responses.Response:
        """Return a success response, or raise `Unavailable` with the reason why the node cannot serve."""
        if self._check is None or self._check.done():
            self._check = asyncio.create_task(self._failure())
        if error := await asyncio.shield(self._check):
            raise Unavailable(f"this node cannot use its store: {error.detail}", definite=True)
        return responses.document(b'{"ok":true}')

    async def _failure(self) -> TesseraError | None:
        try:
            await self._engine.read(_CHECK, ANONYMOUS, Nothing())
        except TesseraError as error:
            return error
        return None
