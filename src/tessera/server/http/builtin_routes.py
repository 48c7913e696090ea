"""Descriptions of the service's auxiliary routes: health check, documentation, metrics and MCP.

The OpenAPI document includes every route listed here.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from tessera.core.errors import (
    Forbidden,
    NotFound,
    RateLimited,
    ScopeDenied,
    TesseraError,
    Unavailable,
    UnsupportedMedia,
)
from tessera.core.guide import MEDIA_TYPE

HEALTHZ: Final = "/healthz"
READYZ: Final = "/readyz"
OPENAPI: Final = "/openapi.json"
GUIDE: Final = "/guide"
METRICS: Final = "/metrics"
MCP: Final = "/mcp"
MCP_SHORT: Final = "/mcp/short"
OPEN_PATHS: Final = frozenset({HEALTHZ, READYZ, "/v1/health"})  # served without the edge secret


class BuiltinBody(Struct, frozen=True):
    """The OpenAPI description of a request or response body. Without a schema, the body is empty."""

    text: str
    schema: dict[str, Any] | None = None
    example: Any = None
    media_type: str = "application/json"


class BuiltinRoute(Struct, frozen=True):
    """The OpenAPI description of a built-in route."""

    path: str
    name: str
    title: str
    text: str
    tag: str
    responses: dict[int, BuiltinBody]
    errors: tuple[type[TesseraError], ...] = ()  # in addition to those common to all routes
    method: str = "GET"
    needs: str = "nothing"
    body: BuiltinBody | None = None


_OK: Final = {"type": "object", "properties": {"ok": {"const": True}}, "required": ["ok"]}
_ID: Final = {"type": ["string", "integer", "null"]}
_RPC: Final = {
    "type": "object",
    "properties": {"jsonrpc": {"const": "2.0"}, "id": _ID},
    "required": ["jsonrpc"],
}
_CALL: Final = {"jsonrpc": "2.0", "id": 1, "method": "tools/list"}
_ERROR: Final = {"jsonrpc": "2.0", "id": None, "error": {"code": -32600, "message": "why"}}


def _mcp(path: str, name: str, title: str, text: str) -> BuiltinRoute:
    """Describe a Model Context Protocol endpoint."""
    return BuiltinRoute(
        path,
        name,
        title,
        text,
        "mcp",
        {
            200: BuiltinBody("The JSON-RPC response.", _RPC, {"jsonrpc": "2.0", "id": 1, "result": {}}),
            202: BuiltinBody("The notification was accepted."),
            400: BuiltinBody(
                "The body is not a valid MCP message, or does not match the headers.", _RPC, _ERROR
            ),
            404: BuiltinBody("The method does not exist in this MCP revision.", _RPC, _ERROR),
        },
        (Forbidden, NotFound, UnsupportedMedia, RateLimited, Unavailable),
        method="POST",
        needs="any key",
        body=BuiltinBody("One JSON-RPC message.", {"type": "object"}, _CALL),
    )


BUILTIN_ROUTES: Final = (
    BuiltinRoute(
        HEALTHZ,
        "healthz",
        "Check that the process is running",
        "A liveness probe that does not query the store. For store health, use `/v1/health`.",
        "service",
        {200: BuiltinBody("The process is running.", _OK, {"ok": True})},
    ),
    BuiltinRoute(
        READYZ,
        "readyz",
        "Check that this node can serve requests",
        "A readiness probe for load balancers. It fails if the node cannot reach or read its store.",
        "service",
        {200: BuiltinBody("The node is ready.", _OK, {"ok": True})},
        (Unavailable,),
    ),
    BuiltinRoute(
        OPENAPI,
        "openapi",
        "Get this OpenAPI document",
        "Returns the OpenAPI 3.1 description of this API. `tessera openapi` prints the same document.",
        "service",
        {200: BuiltinBody("The OpenAPI document.", {"type": "object"}, {"openapi": "3.1.0"})},
        (Forbidden,),
    ),
    BuiltinRoute(
        GUIDE,
        "guide",
        "Get the worker guide",
        "A one-page guide for people and agents: how to claim a task, keep the lease alive, end it, and "
        "handle errors. `tessera guide` prints the same text.",
        "service",
        {200: BuiltinBody("The guide.", {"type": "string"}, "# Working for Tessera\n", MEDIA_TYPE)},
        (Forbidden,),
    ),
    BuiltinRoute(
        METRICS,
        "metrics",
        "Get Prometheus metrics",
        "Returns metrics in the Prometheus text format. Set `TESSERA_METRICS_PORT` to also serve them "
        "on a loopback port that needs no API key.",
        "service",
        {200: BuiltinBody("The metrics.", {"type": "string"}, "tessera_claims_limit 24.0\n", "text/plain")},
        (Forbidden, ScopeDenied, RateLimited, Unavailable),
        needs="admin",
    ),
    _mcp(
        MCP,
        "mcp",
        "Call a tool over MCP",
        "A stateless Model Context Protocol endpoint (Streamable HTTP). Each POST carries one JSON-RPC "
        "request or notification and gets one response. Use `tools/list` to discover the tools.",
    ),
    _mcp(
        MCP_SHORT,
        "mcp_short",
        "Call a compact tool over MCP",
        "Like `/mcp`, but the tools use fewer tokens. `tessera mcp install` configures this endpoint.",
    ),
)
