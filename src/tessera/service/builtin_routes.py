"""What the service answers that is no verb and no page: its own documents, and its door for MCP. Its
description tells of these beside the surface, so whatever is new here is described.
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
OPENAPI: Final = "/openapi.json"
GUIDE: Final = "/guide"
METRICS: Final = "/metrics"
MCP: Final = "/mcp"
MCP_SHORT: Final = "/mcp/short"
OPEN_PATHS: Final = frozenset({HEALTHZ, "/v1/health"})  # answered without the edge secret


class BuiltinAnswer(Struct, frozen=True):
    """What one status means, and what comes with it; without a schema nothing comes."""

    text: str
    schema: dict[str, Any] | None = None
    example: Any = None
    media_type: str = "application/json"


class BuiltinRoutes(Struct, frozen=True):
    """A path of the service's own, as its description tells of it."""

    path: str
    name: str
    title: str
    text: str
    tag: str
    answers: dict[int, BuiltinAnswer]
    refusals: tuple[type[TesseraError], ...] = ()  # beside those of every path
    method: str = "GET"
    needs: str = "nothing"
    body: BuiltinAnswer | None = None


_ID: Final = {"type": ["string", "integer", "null"]}
_RPC: Final = {
    "type": "object",
    "properties": {"jsonrpc": {"const": "2.0"}, "id": _ID},
    "required": ["jsonrpc"],
}
_CALL: Final = {"jsonrpc": "2.0", "id": 1, "method": "tools/list"}
_ERROR: Final = {"jsonrpc": "2.0", "id": None, "error": {"code": -32600, "message": "why"}}


def _mcp(path: str, name: str, title: str, text: str) -> BuiltinRoutes:
    """A path of the Model Context Protocol."""
    return BuiltinRoutes(
        path,
        name,
        title,
        text,
        "mcp",
        {
            200: BuiltinAnswer("The answer to a request.", _RPC, {"jsonrpc": "2.0", "id": 1, "result": {}}),
            202: BuiltinAnswer("A notification was taken."),
            400: BuiltinAnswer(
                "The body is no message of the protocol, or its headers say something else.", _RPC, _ERROR
            ),
            404: BuiltinAnswer("There is no such method in the protocol's revision.", _RPC, _ERROR),
        },
        (Forbidden, NotFound, UnsupportedMedia, RateLimited, Unavailable),
        method="POST",
        needs="any key",
        body=BuiltinAnswer("One message.", {"type": "object"}, _CALL),
    )


OWN: Final = (
    BuiltinRoutes(
        HEALTHZ, "healthz", "Ask whether the process answers",
        "Whether the process answers, and nothing of the store: that is at `/v1/health`.", "service",
        {200: BuiltinAnswer(
            "It does.", {"type": "object", "properties": {"ok": {"const": True}}, "required": ["ok"]},
            {"ok": True})},
    ),
    BuiltinRoutes(
        OPENAPI, "openapi", "Read this description",
        "The description of this interface, in OpenAPI 3.1; `tessera openapi` prints the same.", "service",
        {200: BuiltinAnswer("The description.", {"type": "object"}, {"openapi": "3.1.0"})},
        (Forbidden,),
    ),
    BuiltinRoutes(
        GUIDE, "guide", "Read the guide for workers",
        "What a worker has to know, on one page for people and agents: how to claim, to keep a lease and to "
        "end it, and what to do after a refusal. `tessera guide` prints the same.", "service",
        {200: BuiltinAnswer("The guide.", {"type": "string"}, "# Working for Tessera\n", MEDIA_TYPE)},
        (Forbidden,),
    ),
    BuiltinRoutes(
        METRICS, "metrics", "Read the figures",
        "The service's figures in Prometheus's text form. `TESSERA_METRICS_PORT` opens a port of the "
        "service's own machine that needs no key for them.", "service",
        {200: BuiltinAnswer("The figures.", {"type": "string"}, "tessera_claims_limit 24.0\n", "text/plain")},
        (Forbidden, ScopeDenied, RateLimited, Unavailable), needs="admin",
    ),
    _mcp(
        MCP, "mcp", "Call a tool over MCP",
        "The Model Context Protocol over Streamable HTTP, stateless: one JSON-RPC request or notification "
        "in, one answer out. Clients of that protocol find the tools with `tools/list`.",
    ),
    _mcp(
        MCP_SHORT, "mcp_short", "Call a tool over MCP, in the short form",
        "The same with tools that cost a model less: `tessera mcp install` enters this one.",
    ),
)  # fmt: skip
