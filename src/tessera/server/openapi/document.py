"""Build the OpenAPI document from the HTTP operations and the built-in routes."""

from __future__ import annotations

from functools import cache, lru_cache
from typing import Any, Final

import msgspec

from tessera.api.operations import SURFACE
from tessera.core.names import VERSION
from tessera.server.http.builtin_routes import BUILTIN_ROUTES, BuiltinBody, BuiltinRoute
from tessera.server.http.routes import Route, Routes
from tessera.server.openapi.errors import COMMON_ERRORS
from tessera.server.openapi.operations import SECURITY, Operations
from tessera.server.openapi.responses import Responses, header_components, headers, problem_schema
from tessera.server.openapi.schemas import PROBLEM, Schemas

_INFO: Final = {
    "title": "Tessera",
    "version": VERSION,
    "summary": "The coordination layer for swarms of AI agents.",
    "description": (
        "Task queues with leases, fencing tokens and receipts, plus records, feeds, blobs and objects. "
        "Bodies are JSON in UTF-8, times are RFC 3339 in UTC, and durations are in seconds. Request fields "
        "that have a default are optional. Responses include every field, with null for missing values. "
        "Every GET route also supports HEAD, and every path supports OPTIONS. Unsupported methods return 405 "
        "with an `Allow` header. Errors are RFC 9457 problem documents with a machine-readable `code`."
    ),
    "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
}
_SECURITY_SCHEMES: Final = {
    "key": {
        "type": "http",
        "scheme": "bearer",
        "description": "An API key from `tessera keys issue`. Send it only in the Authorization header.",
    },
    "edge": {
        "type": "apiKey",
        "in": "header",
        "name": "x-edge-auth",
        "description": "The edge secret, if one is configured. The edge proxy adds it to every request.",
    },
}


@cache
def document() -> dict[str, Any]:
    """Return the OpenAPI document. The result is cached, so do not modify it."""
    schemas = Schemas()
    schemas.definitions[PROBLEM] = problem_schema()
    responses = Responses(schemas)
    operations = Operations(schemas, responses)
    routes = {route.template: route for route in Routes(SURFACE.values())}
    templates = dict.fromkeys(row.path for row in SURFACE.values() if row.path is not None)
    paths: dict[str, Any] = {template: _path(routes[template], operations) for template in templates}
    for builtin in BUILTIN_ROUTES:
        paths.setdefault(builtin.path, {})[builtin.method.lower()] = _builtin_operation(builtin, responses)
    return {
        "openapi": "3.1.0",
        "info": _INFO,
        "servers": _servers("/"),
        "paths": paths,
        "components": {
            "schemas": dict(sorted(schemas.definitions.items())),
            "responses": dict(sorted(responses.shared.items())),
            "headers": header_components(),
            "securitySchemes": _SECURITY_SCHEMES,
        },
    }


@lru_cache(maxsize=2)
def encoded(base_path: str = "") -> bytes:
    """Return the OpenAPI document as compact JSON, for a service whose routes are below `base_path`."""
    return msgspec.json.encode(document() | {"servers": _servers(base_path or "/")})


def text() -> str:
    """Return the OpenAPI document as indented JSON."""
    return msgspec.json.format(encoded(), indent=2).decode() + "\n"


def _servers(url: str) -> list[dict[str, str]]:
    return [{"url": url, "description": "The service that served this document."}]


def _path(route: Route, operations: Operations) -> dict[str, Any]:
    return {
        method.lower(): operations.of(
            [by_flag[flag].row for flag in sorted(by_flag, key=lambda flag: flag or "")]
        )
        for method, by_flag in route.targets.items()
    }


def _builtin_operation(builtin: BuiltinRoute, responses: Responses) -> dict[str, Any]:
    operation: dict[str, Any] = {
        "operationId": builtin.name,
        "tags": [builtin.tag],
        "summary": builtin.title,
        "description": builtin.text,
        "x-needs": builtin.needs,
        "security": [{}] if builtin.needs == "nothing" else SECURITY,
        "parameters": [],
    }
    if builtin.body is not None:
        operation["requestBody"] = {"required": True, "content": _content(builtin.body)}
    errors = responses.for_errors(COMMON_ERRORS | set(builtin.errors))
    found: dict[str, Any] = {}
    for status, body in builtin.responses.items():
        response = {"description": body.text, "headers": headers(), "content": _content(body)}
        # this status can have either kind of body
        problem = errors.pop(str(status), None)
        if problem is not None:
            response["content"] |= responses.shared[problem["$ref"].rsplit("/", 1)[-1]]["content"]
        found[str(status)] = response
    return {**operation, "responses": {**found, **errors}}


def _content(body: BuiltinBody) -> dict[str, Any]:
    return {} if body.schema is None else {body.media_type: {"schema": body.schema, "example": body.example}}
