"""OpenAPI response objects: results with their headers, and a problem document for each error status.

A problem document is the JSON form of an error (RFC 9457). A `Row` is an operation's entry in the table of
operations.
"""

from __future__ import annotations

from collections.abc import Iterable
from http import HTTPStatus
from itertools import groupby
from types import UnionType
from typing import Any, Final, get_args, get_origin, get_type_hints

from tessera.api.operations import Row
from tessera.core import errors
from tessera.core.errors import REGISTRY, RangeNotSatisfiable, TesseraError, Unauthorized, VersionConflict
from tessera.models import OCTETS, Claim, Content, GetObject, ListEvents, ReadStream
from tessera.server.http.responses import REPLAYED_RESULTS
from tessera.server.http.routes import OPEN_PATHS
from tessera.server.openapi.operation_errors import OPERATION_ERRORS
from tessera.server.openapi.schemas import PROBLEM, Examples, Schema, Schemas, pointer, prose

JSON: Final = "application/json"
PROBLEM_JSON: Final = "application/problem+json"
EVENTS: Final = "text/event-stream"
BYTES: Final = "*/*"
_TEXT: Final[Schema] = {"type": "string"}
_NUMBER: Final[Schema] = {"type": "integer", "minimum": 0}
HEADERS: Final[dict[str, tuple[str, Schema]]] = {
    "X-Request-Id": ("The id of the request in the service's log.", _TEXT),
    "Retry-After": ("Seconds to wait before retrying.", _NUMBER),
    "WWW-Authenticate": ("The required authentication scheme.", {"type": "string", "const": "Bearer"}),
    "ETag": (
        "The SHA-256 of the full content, in quotes.",
        {"type": "string", "pattern": '^"[0-9a-f]{64}"$'},
    ),
    "Accept-Ranges": ("Byte ranges are supported.", {"type": "string", "const": "bytes"}),
    "Content-Range": ("The byte range returned and the total size. With 416, only the total size.", _TEXT),
    "X-Version": ("The object's version.", {"type": "integer", "minimum": 1}),
    "X-Sha256": ("The same hash as in `ETag`, which a proxy may change.", _TEXT),
    "X-Created-At": ("When this version was stored.", _TEXT),
}
_OPTIONAL_HEADERS: Final = {
    name: {"description": text, "schema": schema} for name, (text, schema) in HEADERS.items()
}
_ANYTHING: Final[Schema] = {"description": "The raw content, if it was stored as JSON."}
# By request type, the description and an example of its server-sent events.
_EVENT_STREAMS: Final[dict[type, tuple[str, str]]] = {
    ListEvents: (
        "With `follow`, one server-sent event per `Event`.",
        'id: 7\nevent: enqueued\ndata: {"seq":7,"type":"enqueued","queue":"review","task_id":"t_…",…}\n\n',
    ),
    ReadStream: (
        "With `follow`, one server-sent event per `StreamEvent`, and then `end` with the task's final state.",
        'id: 7.0.t_…\nevent: chunk\ndata: {"type":"chunk","data":"Hello",…}\n\n'
        'event: end\ndata: {"state":"done"}\n\n',
    ),
}
ErrorClass = type[errors.TesseraError]
# Any request can be malformed, be too large, carry an API key in its query string, or fail internally.
COMMON_ERRORS: Final[frozenset[ErrorClass]] = frozenset(
    {
        errors.InvalidRequest,
        errors.TargetTooLong,
        errors.HeadersTooLarge,
        errors.Unauthorized,
        errors.TesseraError,
    }
)


def http_errors(row: Row) -> frozenset[ErrorClass]:
    """Return every error class that a request for the operation can fail with."""
    operation_errors = (getattr(errors, name) for name in OPERATION_ERRORS.get(row.name, "").split())
    classes = {*COMMON_ERRORS, errors.Unavailable, *operation_errors}
    if row.path not in OPEN_PATHS:
        classes.add(errors.Forbidden)  # wrong or missing edge secret
    if row.needs != "nothing":
        classes.add(errors.RateLimited)  # too many invalid API keys
    if row.method != "GET":
        classes.add(errors.UnsupportedMedia)
    return frozenset(classes)


def headers(*names: str) -> dict[str, Any]:
    """Return references to the named response headers and to `X-Request-Id`, which is always sent."""
    return {name: {"$ref": f"#/components/headers/{name}"} for name in ("X-Request-Id", *names)}


def header_components() -> dict[str, Any]:
    """Return the definitions of all response headers."""
    return {
        name: {"description": text, "required": True, "schema": schema}
        for name, (text, schema) in HEADERS.items()
    }


def problem_schema() -> Schema:
    """Return the schema shared by all error responses."""
    required = {
        "type": {"type": "string", "const": "about:blank"},
        "title": {"type": "string", "description": "A short summary of the error type."},
        "status": {"type": "integer", "description": "The HTTP status code."},
        "detail": {"type": "string", "description": "A human-readable explanation of the error."},
        "code": {
            "type": "string",
            "enum": sorted(REGISTRY),
            "description": "A machine-readable error code.",
        },
        "definite": {
            "type": "boolean",
            "description": "True if the request certainly changed nothing, so it is safe to retry.",
        },
    }
    optional = {
        "current_version": {
            "type": ["integer", "null"],
            "description": "With `version_conflict`: the current version.",
        },
        "size": {"type": "integer", "description": "With `range_not_satisfiable`: the total size in bytes."},
    }
    return {
        "type": "object",
        "description": "An error, as an RFC 9457 problem document.",
        "properties": {**required, **optional},
        "required": list(required),
    }


class Responses:
    """A builder of OpenAPI response objects. Error responses are shared between operations."""

    def __init__(self, schemas: Schemas) -> None:
        self._schemas = schemas
        self.shared: dict[str, Any] = {}

    def of(self, rows: list[Row]) -> dict[str, Any]:
        """Return the OpenAPI responses for one path and method, keyed by HTTP status."""
        by_status: dict[str, Any] = {}
        for row in rows:
            for status, response in self._successes(row).items():
                _merge(by_status.setdefault(str(int(status)), response), response)
        error_classes = set().union(*map(http_errors, rows))
        return {**by_status, **self.for_errors(error_classes)}

    def for_errors(self, kinds: Iterable[ErrorClass]) -> dict[str, Any]:
        """Return references to the OpenAPI responses for the given error classes, keyed by HTTP status."""
        by_status = {}
        for status, group in groupby(sorted(kinds, key=_sort_key), key=lambda kind: kind.status):
            errors = list(group)
            name = "Or".join("Internal" if kind is TesseraError else kind.__name__ for kind in errors)
            self.shared.setdefault(name, _problem(errors))
            by_status[str(status)] = {"$ref": f"#/components/responses/{name}"}
        return by_status

    def _successes(self, row: Row) -> dict[HTTPStatus, dict[str, Any]]:
        if row.response is Content:
            return _bytes(row)
        result_models = _result_models(row)
        text = " Or: ".join(map(prose, result_models))
        schema = self._schemas.for_response(result_models)
        example = Examples(self._schemas.definitions).for_response(schema)
        content: dict[str, Any] = {JSON: {"schema": schema, "example": example}}
        if row.request in _EVENT_STREAMS:
            description, events = _EVENT_STREAMS[row.request]
            content[EVENTS] = {"schema": {"type": "string", "description": description}, "example": events}
        by_status = {HTTPStatus(row.status): {"description": text, "headers": headers(), "content": content}}
        for kind in REPLAYED_RESULTS:
            if issubclass(kind, row.response) and row.status != HTTPStatus.OK:
                by_status[HTTPStatus.OK] = {
                    "description": prose(kind),
                    "headers": headers(),
                    "content": content,
                }
        if row.request is ReadStream:
            description = "With `follow`: the client has already received the `end` event."
            by_status[HTTPStatus.NO_CONTENT] = {"description": description, "headers": headers()}
        if issubclass(row.request, Claim):
            description = "No task is available. Retry after the delay in `Retry-After`."
            by_status[HTTPStatus.NO_CONTENT] = {"description": description, "headers": headers("Retry-After")}
        return by_status


def _result_models(row: Row) -> list[type[Any]]:
    """Return the response classes that an operation can return.

    Most operations have one. Those that return a tagged union have one for each member of the union.
    """
    if row.response.__struct_config__.tag is None:
        return [row.response]
    annotation = get_type_hints(row.function)["return"]
    if get_origin(annotation) not in (None, UnionType):
        annotation = get_args(annotation)[-1]
    return list(get_args(annotation)) or [row.response]


def _bytes(row: Row) -> dict[HTTPStatus, dict[str, Any]]:
    names = [
        "ETag",
        "X-Sha256",
        "Accept-Ranges",
        *(["X-Version", "X-Created-At"] if row.request is GetObject else []),
    ]
    media_type = BYTES if row.request is GetObject else OCTETS  # an object keeps the type it was stored with
    content: dict[str, Any] = {media_type: {"schema": {}}}  # raw bytes have no JSON type
    return {
        HTTPStatus.OK: {"description": "The content.", "headers": headers(*names), "content": content},
        HTTPStatus.PARTIAL_CONTENT: {
            "description": "The part of the content requested with `Range`.",
            "headers": headers(*names, "Content-Range"),
            "content": content,
        },
        HTTPStatus.NOT_MODIFIED: {
            "description": "The content matches `If-None-Match`.",
            "headers": headers("ETag"),
        },
    }


def _merge(into: dict[str, Any], other: dict[str, Any]) -> None:
    """Merge the OpenAPI response `other` into the response `into`.

    This is needed when operations share a path, method and status. A header that appears in only one of the
    two responses becomes optional.
    """
    if into is other:
        return
    into["description"] = f"{into['description']} {other['description']}"
    both = into["headers"].keys() & other["headers"].keys()
    into["headers"] = {
        name: header if name in both else _OPTIONAL_HEADERS[name]
        for name, header in {**into["headers"], **other["headers"]}.items()
    }
    for media_type, content in other["content"].items():
        current = into["content"].setdefault(media_type, content)
        if current is not content and current["schema"] != content["schema"]:
            options = current["schema"].get("anyOf", [current["schema"]])
            into["content"][media_type] = {**current, "schema": {"anyOf": [*options, content["schema"]]}}
    if BYTES in into["content"] and JSON in into["content"]:
        existing = into["content"][JSON]["schema"].get("anyOf", [into["content"][JSON]["schema"]])
        schemas = [*existing, *([_ANYTHING] if _ANYTHING not in existing else [])]
        into["content"][JSON] = {**into["content"][JSON], "schema": {"anyOf": schemas}}


def _sort_key(kind: ErrorClass) -> tuple[int, str, str]:
    return kind.status, kind.code, kind.__name__


def _problem(kinds: list[ErrorClass]) -> dict[str, Any]:
    """Return the response object for error classes that share a status."""
    texts = [f"`{kind.code}`: {prose(kind)}" for kind in kinds]
    codes = sorted({kind.code for kind in kinds})
    # Not `const`, which makes openapi-python-client drop the response.
    narrowed = {
        "type": "object",
        "properties": {"status": {"type": "integer", "enum": [kinds[0].status]}, "code": {"enum": codes}},
    }
    names = [
        *(["WWW-Authenticate"] if Unauthorized in kinds else []),
        *(["Content-Range"] if RangeNotSatisfiable in kinds else []),
        *(["Retry-After"] if kinds[0].status in (429, 503) else []),
    ]
    examples = {kind.code: {"value": _example(kind)} for kind in kinds}
    content = {"schema": {"allOf": [pointer(PROBLEM), narrowed]}, "examples": examples}
    return {"description": " ".join(texts), "headers": headers(*names), "content": {PROBLEM_JSON: content}}


def _example(kind: ErrorClass) -> dict[str, object]:
    details: dict[str, Any] = {}
    if kind is VersionConflict:
        details["current_version"] = 2
    if kind is RangeNotSatisfiable:
        details["size"] = 4
    return kind(**details).problem()
