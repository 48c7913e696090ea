"""Documents that need no API key: the liveness check, the OpenAPI document and the worker guide."""

from __future__ import annotations

from typing import Final

from tessera.core import guide
from tessera.core.errors import MethodNotAllowed
from tessera.server.http import responses
from tessera.server.http.builtin_routes import GUIDE, HEALTHZ, OPENAPI
from tessera.server.http.cors import Cors
from tessera.server.http.request import Request
from tessera.server.http.request_parsing import check_no_key_in_query
from tessera.server.openapi import document
from tessera.storage.port import AsyncEngine

DOCUMENT_PATHS: Final = (HEALTHZ, OPENAPI, GUIDE)
_ALLOW: Final = "GET, HEAD, OPTIONS"
_HEALTHY: Final = b'{"ok":true}'  # the store's health is at /v1/health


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
