"""The service's routes: those of the operations in `tessera.api.operations`, and the built-in ones.

The built-in routes serve health checks, documentation, metrics and MCP. `BUILTIN_ROUTES` describes them for
the OpenAPI document.

A `Row` is an operation's entry in the table of operations, and a *verb* is an operation's name.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final
from urllib.parse import unquote_to_bytes

from msgspec import Struct

from tessera.access.guard import Guarded
from tessera.api.operations import Row
from tessera.core.errors import (
    Forbidden,
    InvalidRequest,
    NotFound,
    RateLimited,
    ScopeDenied,
    TesseraError,
    Unavailable,
    UnsupportedMedia,
)
from tessera.core.guide import MEDIA_TYPE
from tessera.models import PutRecords, SubmitBatch, TaskBatch

BATCHES: Final = (TaskBatch, SubmitBatch, PutRecords)  # large requests, so few run concurrently
HEALTHZ: Final = "/healthz"
READYZ: Final = "/readyz"
OPENAPI: Final = "/openapi.json"
GUIDE: Final = "/guide"
METRICS: Final = "/metrics"
MCP: Final = "/mcp"
MCP_SHORT: Final = "/mcp/short"
OPEN_PATHS: Final = frozenset({HEALTHZ, READYZ, "/v1/health"})  # need no secret from the reverse proxy


class RoutedOperation(Struct, frozen=True):
    """An operation that a route can run, with the function that checks permissions and runs it.

    Create only one instance per operation, and reuse it. The storage engine batches calls only if they use
    the same `run` object, and every instance has a different one.
    """

    row: Row
    run: Guarded


class Route(Struct, frozen=True):
    """A URL path template and its operations, keyed by HTTP method.

    If a method has several operations, a flag in the query string selects which operation runs. The operation
    that has no flag is the default.
    """

    template: str
    targets: dict[str, dict[str | None, RoutedOperation]]

    @property
    def allow(self) -> str:
        """The route's methods, formatted for the `Allow` header."""
        heads = ["HEAD"] if "GET" in self.targets else []
        return ", ".join([*sorted([*self.targets, *heads]), "OPTIONS"])

    def target(self, method: str, fields: dict[str, str]) -> RoutedOperation | None:
        """Return the operation for an HTTP method, or None. HEAD is treated as GET.

        `fields` is the parsed query string. If operations share a path and method, a boolean parameter such
        as `?meta=true` chooses between them, and is removed from `fields`.
        """
        targets = self.targets.get("GET" if method == "HEAD" else method)
        if targets is None:
            return None
        flags = [flag for flag in targets if flag is not None and _is_on(flag, fields)]
        if len(flags) > 1:
            raise InvalidRequest(f"{' and '.join(sorted(flags))} cannot be used together")
        return targets[flags[0] if flags else None]


def _is_on(flag: str, fields: dict[str, str]) -> bool:
    """Remove a flag from `fields` and return True if it was set (`?flag`, `?flag=true` or `?flag=1`)."""
    value = fields.pop(flag, None)
    if value in (None, "false", "0"):
        return False
    if value not in ("", "true", "1"):
        raise InvalidRequest(f"{flag}: must be true or false")
    return True


class Routes:
    """The routing table. A literal path takes precedence over a template."""

    def __init__(self, rows: Iterable[Row]) -> None:
        by_template: dict[str, dict[str, dict[str | None, RoutedOperation]]] = {}
        for row in rows:
            if row.path is not None:
                methods = by_template.setdefault(row.path, {})
                methods.setdefault(row.method, {})[row.flag] = RoutedOperation(row, row.run())
        routes = [Route(template, targets) for template, targets in by_template.items()]
        self._fixed = {route.template: route for route in routes if "{" not in route.template}
        self._templated: dict[int, list[tuple[list[str], Route]]] = {}
        for route in sorted(routes, key=lambda route: route.template.count("{")):
            if "{" in route.template:
                parts = route.template.split("/")
                self._templated.setdefault(len(parts), []).append((parts, route))

    def __iter__(self) -> Iterator[Route]:
        yield from self._fixed.values()
        for candidates in self._templated.values():
            for _, route in candidates:
                yield route

    def by_verb(self) -> dict[str, RoutedOperation]:
        """Return every operation that is served over HTTP, keyed by name."""
        return {
            target.row.name: target
            for route in self
            for by_flag in route.targets.values()
            for target in by_flag.values()
        }

    def find(self, raw_path: str) -> tuple[Route, dict[str, str]] | None:
        """Return the route and path parameters for a percent-encoded path, or None.

        Raises `InvalidRequest` if a parameter is not valid UTF-8.
        """
        route = self._fixed.get(raw_path)
        if route is not None:
            return route, {}
        parts = raw_path.split("/")
        for names, route in self._templated.get(len(parts), ()):
            path_params = matched(names, parts)
            if path_params is not None:
                return route, path_params
        return None


def matched(names: list[str], parts: list[str]) -> dict[str, str] | None:
    """Match path segments against a template of the same length. Return the parameters, or None."""
    encoded = {}
    for name, part in zip(names, parts, strict=True):
        if name.startswith("{"):
            if not part:
                return None
            encoded[name[1:-1]] = part
        elif name != part:
            return None
    return {name: _decoded(part) for name, part in encoded.items()}


def _decoded(part: str) -> str:
    if "%" not in part:
        return part
    try:
        return unquote_to_bytes(part).decode()
    except UnicodeDecodeError as error:
        raise InvalidRequest("the path is not valid UTF-8") from error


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
