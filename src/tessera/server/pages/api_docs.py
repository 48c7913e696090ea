"""The API reference at `/docs`, rendered from the OpenAPI document. It needs no API key."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Iterator
from functools import cache
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import urlencode

from msgspec import Struct

from tessera.server.http.responses import Response
from tessera.server.openapi.document import document
from tessera.server.pages.page_request import POLICY, PageActions, PageRequest, PublicPage, check_query

_BASE: Final = "$TESSERA_STORE"
# example query for operations that need one of several parameters
_ONE_OF: Final = {"notes": {"queue": "review"}}
_KEY: Final = "authorization: Bearer $TESSERA_KEY"
_LOCATIONS: Final = ("path", "query", "header")

Schema = dict[str, Any]


class Field(Struct, frozen=True):
    """A parameter, or a field of a request body or model."""

    name: str
    place: str
    kind: str  # a readable description of the type
    model: str | None  # the model that the type refers to, if any
    required: bool
    text: str


class ResponseDoc(Struct, frozen=True):
    """The documentation of one response status."""

    status: str
    text: str
    model: str | None
    types: list[str]
    headers: list[str]
    codes: list[str]


class Operation(Struct, frozen=True):
    """The documentation of one path and method."""

    name: str
    method: str
    path: str
    summary: str
    text: str
    needs: str
    command: str | None
    fields: list[Field]
    responses: list[ResponseDoc]
    errors: list[ResponseDoc]
    curl: str
    example: str  # the body of an example success response


class Docs:
    """Handlers for the API reference. Each page is rendered once, in a thread, and then cached."""

    def __init__(self, actions: PageActions) -> None:
        self._actions = actions

    async def operations(self, request: PageRequest) -> Response:
        """Show every operation, grouped by tag."""
        return await self._serve(request, _operations)

    async def models(self, request: PageRequest) -> Response:
        """Show the request and response models."""
        return await self._serve(request, _models)

    async def _serve(self, request: PageRequest, render: Callable[[], PublicPage]) -> Response:
        check_query(request.fields)
        rendered: PublicPage = await self._actions.engine.compute(render)
        return rendered.response(request, POLICY)


@cache
def _operations() -> PublicPage:
    described = document()
    sections: dict[str, list[Operation]] = {}
    for path, methods in described["paths"].items():
        for method, operation in methods.items():
            sections.setdefault(operation["tags"][0], []).append(_operation(path, method, operation))
    return PublicPage("docs.html", info=described["info"], sections=sections)


@cache
def _models() -> PublicPage:
    schemas = document()["components"]["schemas"]
    models = {
        name: (schema.get("description", ""), list(_fields(schema, place="")))
        for name, schema in schemas.items()
    }
    return PublicPage("models.html", models=models)


def _operation(path: str, method: str, operation: dict[str, Any]) -> Operation:
    parameters = sorted(operation["parameters"], key=lambda parameter: _LOCATIONS.index(parameter["in"]))
    fields = [
        Field(
            parameter["name"],
            parameter["in"],
            *_kind(parameter["schema"]),
            parameter.get("required", False),
            parameter["description"],
        )
        for parameter in parameters
    ]
    for media_type, content in operation.get("requestBody", {}).get("content", {}).items():
        schema = _resolve(content["schema"])
        fields += _fields(schema, "body") if "properties" in schema else [_bytes(media_type, operation)]
    documented = [
        _response_doc(status, _resolve(response)) for status, response in operation["responses"].items()
    ]
    return Operation(
        operation["operationId"],
        method.upper(),
        path,
        operation["summary"],
        operation["description"],
        operation["x-needs"],
        operation.get("x-command"),
        fields,
        [doc for doc in documented if int(doc.status) < HTTPStatus.BAD_REQUEST],
        [doc for doc in documented if int(doc.status) >= HTTPStatus.BAD_REQUEST],
        curl(path, operation),
        _example(operation),
    )


def _bytes(media_type: str, operation: dict[str, Any]) -> Field:
    body = operation["requestBody"]
    text = body.get("description", "")
    kind = "bytes of any type" if media_type == "*/*" else media_type
    return Field("(raw body)", "body", kind, model=None, required=body["required"], text=text)


def _fields(schema: Schema, place: str) -> Iterator[Field]:
    required_names = schema.get("required", ())
    for name, subschema in schema.get("properties", {}).items():
        yield Field(name, place, *_kind(subschema), name in required_names, subschema.get("description", ""))


def _response_doc(status: str, response: dict[str, Any]) -> ResponseDoc:
    content = response.get("content", {})
    models = [model for body in content.values() if (model := _model(body["schema"])) is not None]
    return ResponseDoc(
        status,
        response["description"],
        models[0] if models else None,
        list(content),
        [name for name in response.get("headers", {}) if name != "X-Request-Id"],
        sorted({code for body in content.values() for code in body.get("examples", {})}),
    )


def _example(operation: dict[str, Any]) -> str:
    """Return the first example response body of an operation, or an empty string."""
    for response in operation["responses"].values():
        for content in _resolve(response).get("content", {}).values():
            if "example" in content:
                return _text(content["example"])
    return ""


def _text(value: Any) -> str:
    return value if isinstance(value, str) else json.dumps(value, indent=2, ensure_ascii=False)


def _resolve(part: dict[str, Any]) -> dict[str, Any]:
    """Resolve a `$ref` in the OpenAPI document, or return `part` unchanged if it is not one."""
    if "$ref" not in part:
        return part
    _, kind, name = part["$ref"].removeprefix("#/").split("/")
    return dict(document()["components"][kind][name])


def _model(schema: Schema) -> str | None:
    for subschema in (schema, schema.get("items", {}), *schema.get("anyOf", ()), *schema.get("allOf", ())):
        if "$ref" in subschema:
            return str(subschema["$ref"].rsplit("/", 1)[-1])
    values = schema.get("additionalProperties")
    return _model(values) if isinstance(values, dict) else None


def _kind(schema: Schema) -> tuple[str, str | None]:
    """Return a readable description of a schema's type, and the name of the referenced model or None."""
    if "anyOf" in schema:
        return " or ".join(_kind(subschema)[0] for subschema in schema["anyOf"]), _model(schema)
    if "$ref" in schema:
        return str(_model(schema)), _model(schema)
    if "enum" in schema:
        return " · ".join(schema["enum"]), None
    types = schema.get("type", "any JSON")
    word = types[0] if isinstance(types, list) else types
    if "items" in schema:
        word = f"list of {_kind(schema['items'])[0]}"
    null = ", or null" if "null" in types else ""
    default = f", default {json.dumps(schema['default'])}" if "default" in schema else ""
    return f"{word}{_bounds(schema)}{null}{default}", _model(schema)


def _bounds(schema: Schema) -> str:
    for low, high in (("minimum", "maximum"), ("minLength", "maxLength"), ("minItems", "maxItems")):
        if high in schema:
            return f" ({schema.get(low, schema.get('exclusiveMinimum', 0)):,} to {schema[high]:,})"
        if low in schema:
            return f" (at least {schema[low]:,})"
    return ""


def curl(path: str, operation: dict[str, Any]) -> str:
    """Return an example curl command that uses `$TESSERA_STORE` as the URL and `$TESSERA_KEY` as the key."""
    examples: dict[str, dict[str, str]] = {location: {} for location in _LOCATIONS}
    for parameter in operation["parameters"]:
        if parameter.get("required"):
            examples[parameter["in"]][parameter["name"]] = str(parameter["example"])
    address = path.format_map(examples["path"])
    query = _ONE_OF.get(operation["operationId"], {}) | examples["query"]
    address += f"?{urlencode(query)}" if query else ""
    argv = ["curl", "-sS", f'"{_BASE}{address}"']
    if operation["x-needs"] != "nothing":
        argv += ["-H", f'"{_KEY}"']
    for name, value in examples["header"].items():
        argv += ["-H", shlex.quote(f"{name.lower()}: {value}")]
    for media_type, content in operation.get("requestBody", {}).get("content", {}).items():
        if "example" in content:
            body = json.dumps(content["example"], ensure_ascii=False)
            argv += ["-H", "'content-type: application/json'", "-d", shlex.quote(body)]
        else:
            kind = "text/plain" if media_type == "*/*" else media_type
            argv += ["-H", f"'content-type: {kind}'", "--data-binary", "'some bytes'"]
    return " ".join(argv)
