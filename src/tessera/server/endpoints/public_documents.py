"""Routes that need no API key: the health probes, the OpenAPI document and the worker guide."""

from __future__ import annotations

import asyncio
from typing import Final

from tessera.access.guard import Guarded
from tessera.core import guide
from tessera.core.errors import MethodNotAllowed, TesseraError, Unavailable
from tessera.core.models import Nothing
from tessera.maintenance.health import check_tables
from tessera.server.authentication import ANONYMOUS
from tessera.server.http import responses
from tessera.server.http.request import Request
from tessera.server.http.request_parsing import check_no_key_in_query
from tessera.server.http.responses import Cors
from tessera.server.http.routes import GUIDE, HEALTHZ, OPENAPI
from tessera.server.openapi import document
from tessera.storage.port import AsyncEngine

DOCUMENT_PATHS: Final = (HEALTHZ, OPENAPI, GUIDE)
_ALLOW: Final = "GET, HEAD, OPTIONS"
_HEALTHY: Final = b'{"ok":true}'  # the store's health is at /v1/health
_CHECK = Guarded(check_tables, provisional=True)


async def serve_document(request: Request, engine: AsyncEngine, cors: Cors) -> responses.Response:
    """Serve the liveness check, the worker guide or the OpenAPI document, depending on the path."""
    response = check_read_method(request, cors)
    if response is not None:
        return response
    if request.path == GUIDE:
        return responses.text(guide.MEDIA_TYPE, guide.text().encode())
    if request.path == HEALTHZ:
        return responses.document(_HEALTHY)
    return responses.document(await engine.compute(lambda: document.encoded(request.base_path)))


def check_read_method(request: Request, cors: Cors) -> responses.Response | None:
    """Return the response to OPTIONS, or None for GET and HEAD. Raise `MethodNotAllowed` otherwise."""
    if request.method == "OPTIONS":
        return cors.preflight(_ALLOW)
    if request.method not in ("GET", "HEAD"):
        raise MethodNotAllowed(allow=_ALLOW)
    check_no_key_in_query(request.query)
    return None


class Readiness:
    """The readiness probe, with which a load balancer checks that this node can use its store.

    Concurrent requests share one query, so that they do not pile up during an outage.
    """

    def __init__(self, engine: AsyncEngine) -> None:
        self._engine = engine
        self._check: asyncio.Task[TesseraError | None] | None = None

    async def respond(self) -> responses.Response:
        """Return a success response, or raise `Unavailable` with the reason why the node cannot serve."""
        if self._check is None or self._check.done():
            self._check = asyncio.create_task(self._failure())
        if error := await asyncio.shield(self._check):
            raise Unavailable(f"this node cannot use its store: {error.detail}", definite=True)
        return responses.document(_HEALTHY)

    async def _failure(self) -> TesseraError | None:
        try:
            await self._engine.read(_CHECK, ANONYMOUS, Nothing())
        except TesseraError as error:
            return error
        return None
