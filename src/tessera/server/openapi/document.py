"""Build the OpenAPI document from the HTTP operations and the built-in routes.

A `Row` is an operation's entry in the table of operations: its path, method, request and response models.
"""

from __future__ import annotations

from functools import cache, lru_cache
from typing import Any, Final

import msgspec
from msgspec import structs

from tessera.api.operations import OPERATIONS, Row
from tessera.core.names import VERSION
from tessera.data.files.models import OCTETS
from tessera.server.endpoints.event_streams import Followed
from tessera.server.http.routes import BUILTIN_ROUTES, BuiltinBody, BuiltinRoute, Route, Routes
from tessera.server.openapi.responses import (
    COMMON_ERRORS,
    JSON,
    Responses,
    header_components,
    headers,
    problem_schema,
)
from tessera.server.openapi.schemas import PROBLEM, Examples, Schema, Schemas, prose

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
_KEY_REQUIRED: Final[list[dict[str, list[str]]]] = [{"key": []}, {"key": [], "edge": []}]
_FLAG: Final[Schema] = {"type": "boolean", "default": False}
_CONDITIONS: Final = {
    "If-None-Match": "An `ETag`. If the content matches it, the response is 304 with no body.",
    "If-Range": "An `ETag`. `Range` is ignored unless the content still matches it.",
}
_LAST_EVENT: Final = (
    "With `follow`, the id of the last event received. The stream resumes after it, ignoring `after`."
)


@cache
def document() -> dict[str, Any]:
    """Return the OpenAPI document. The result is cached, so do not modify it."""
    schemas = Schemas()
    schemas.definitions[PROBLEM] = problem_schema()
    responses = Responses(schemas)
    operations = Operations(schemas, responses)
    routes = {route.template: route for route in Routes(OPERATIONS.values())}
    templates = dict.fromkeys(row.path for row in OPERATIONS.values() if row.path is not None)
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
        "security": [{}] if builtin.needs == "nothing" else _KEY_REQUIRED,
        "parameters": [],
    }
    if builtin.body is not None:
        operation["requestBody"] = {"required": True, "content": _content(builtin.body)}
    errors = responses.for_errors(COMMON_ERRORS | set(builtin.errors))
    by_status: dict[str, Any] = {}
    for status, body in builtin.responses.items():
        response = {"description": body.text, "headers": headers(), "content": _content(body)}
        # If an error has this status too, the response can also be a problem document.
        problem = errors.pop(str(status), None)
        if problem is not None:
            response["content"] |= responses.shared[problem["$ref"].rsplit("/", 1)[-1]]["content"]
        by_status[str(status)] = response
    return {**operation, "responses": {**by_status, **errors}}


def _content(body: BuiltinBody) -> dict[str, Any]:
    return {} if body.schema is None else {body.media_type: {"schema": body.schema, "example": body.example}}


class Operations:
    """A builder of OpenAPI operation objects."""

    def __init__(self, schemas: Schemas, responses: Responses) -> None:
        self._schemas = schemas
        self._responses = responses

    def of(self, rows: list[Row]) -> dict[str, Any]:
        """Return the OpenAPI operation object for one path and method.

        `rows` are the Tessera operations that share this path and method. If there are several, a flag in the
        query string selects which one runs.
        """
        row = rows[0]
        operation: dict[str, Any] = {
            "operationId": row.name,
            "tags": [str(row.path).split("/")[2]],
            "summary": _summary(row),
            "description": " ".join(map(_description, rows)),
            "x-needs": row.needs,
            "x-command": f"tessera {row.command}",
            "security": [{}] if row.needs == "nothing" else _KEY_REQUIRED,
            "parameters": self._parameters(rows),
        }
        if row.method != "GET":
            operation["requestBody"] = self._body(row)
        return {**operation, "responses": self._responses.of(rows)}

    def _parameters(self, rows: list[Row]) -> list[dict[str, Any]]:
        row = rows[0]
        fields = {field.encode_name: field for field in structs.fields(row.request)}
        parameters = [self._parameter(row, "path", fields[name], required=True) for name in _path_params(row)]
        described = set(_path_params(row))
        for variant in rows:
            if variant.flag is not None:
                text = f"Instead: {_lower(_summary(variant))}."
                parameters.append({"name": variant.flag, "in": "query", "description": text, "schema": _FLAG})
            is_in_url = variant.method == "GET" or variant.body == "bytes"
            for field in structs.fields(variant.request) if is_in_url else ():
                if field.encode_name not in {*described, variant.header}:
                    described.add(field.encode_name)
                    parameters.append(self._parameter(variant, "query", field, field.required))
        return parameters + self._headers(row, fields)

    def _headers(self, row: Row, fields: dict[str, structs.FieldInfo]) -> list[dict[str, Any]]:
        parameters = []
        # for raw bytes the header is Content-Type, which the body describes
        if row.header is not None and row.body != "bytes":
            parameters.append(self._parameter(row, "header", fields[row.header], row.needs_header))
        if row.response_body == "bytes":
            parameters += [_header(name, text) for name, text in _CONDITIONS.items()]
        if issubclass(row.request, Followed):
            parameters.append(_header("Last-Event-ID", _LAST_EVENT))
        return parameters

    def _parameter(self, row: Row, location: str, field: structs.FieldInfo, required: bool) -> dict[str, Any]:
        name = field.encode_name
        if location == "header":
            name = "-".join(part.capitalize() for part in name.split("_"))
        schema = _not_null(self._schemas.field(row.request, field, is_request=True))
        example = Examples(self._schemas.definitions).field(field.encode_name, schema)
        parameter = {
            "name": name,
            "in": location,
            "description": schema.pop("description", ""),
            "required": required,
            "schema": schema,
        }
        if schema.get("type") == "object":  # labels, which a URL has as text
            parameter["schema"] = {"type": "string", "examples": ["tenant=acme"]}
        return {**parameter, "example": example} if required else parameter

    def _body(self, row: Row) -> dict[str, Any]:
        if row.body == "bytes":
            media_type = OCTETS if row.header is None else "*/*"
            return {
                "description": "The raw content, up to 16 MiB.",
                "required": True,
                "content": {media_type: {"schema": {}}},
            }
        outside_body = frozenset(_path_params(row)) | ({row.header} if row.header is not None else set())
        schema = self._schemas.for_request(row.request, outside_body)
        definitions = self._schemas.definitions[schema["$ref"].rsplit("/", 1)[-1]]
        return {
            "required": "required" in definitions,
            "content": {
                JSON: {"schema": schema, "example": Examples(self._schemas.definitions).for_request(schema)}
            },
        }


def _path_params(row: Row) -> list[str]:
    """Return the names of an operation's path parameters."""
    return [part[1:-1] for part in str(row.path).split("/") if part.startswith("{")]


def _header(name: str, text: str) -> dict[str, Any]:
    return {"name": name, "in": "header", "description": text, "schema": {"type": "string"}}


def _not_null(schema: Schema) -> Schema:
    """Return a parameter's schema with null disallowed.

    Clients omit a parameter instead of sending null.
    """
    if "anyOf" in schema:
        other_keywords = {name: value for name, value in schema.items() if name != "anyOf"}
        return {
            **next(option for option in schema["anyOf"] if option.get("type") != "null"),
            **other_keywords,
        }
    if isinstance(schema.get("type"), list):
        return {**schema, "type": schema["type"][0]}
    return dict(schema)


def _summary(row: Row) -> str:
    """Return the first sentence of an operation's docstring, without the final period."""
    return prose(row.function).partition(". ")[0].removesuffix(".")


def _description(row: Row) -> str:
    return prose(row.function) if row.flag is None else f"With `{row.flag}`: {_lower(prose(row.function))}"


def _lower(text: str) -> str:
    return text[:1].lower() + text[1:]
