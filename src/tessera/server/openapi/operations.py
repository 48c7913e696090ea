"""OpenAPI operation objects: the parameters, request body and responses for each path and method."""

from __future__ import annotations

from typing import Any, Final

from msgspec import structs

from tessera.api.operations import Row
from tessera.data.files.models import OCTETS
from tessera.server.endpoints.event_streams import Followed
from tessera.server.openapi.examples import Examples
from tessera.server.openapi.responses import JSON, Responses
from tessera.server.openapi.schemas import Schema, Schemas, prose

SECURITY: Final[list[dict[str, list[str]]]] = [{"key": []}, {"key": [], "edge": []}]
_FLAG: Final[Schema] = {"type": "boolean", "default": False}
_CONDITIONS: Final = {
    "If-None-Match": "An `ETag`. If the content matches it, the response is 304 with no body.",
    "If-Range": "An `ETag`. `Range` is ignored unless the content still matches it.",
}
_LAST_EVENT: Final = (
    "With `follow`, the id of the last event received. The stream resumes after it, ignoring `after`."
)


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
            "security": [{}] if row.needs == "nothing" else SECURITY,
            "parameters": self._parameters(rows),
        }
        if row.method != "GET":
            operation["requestBody"] = self._body(row)
        return {**operation, "responses": self._responses.of(rows)}

    def _parameters(self, rows: list[Row]) -> list[dict[str, Any]]:
        row = rows[0]
        fields = {field.encode_name: field for field in structs.fields(row.request)}
        found = [self._parameter(row, "path", fields[name], required=True) for name in _path_params(row)]
        described = set(_path_params(row))
        for variant in rows:
            if variant.flag is not None:
                text = f"Instead: {_lower(_summary(variant))}."
                found.append({"name": variant.flag, "in": "query", "description": text, "schema": _FLAG})
            is_in_url = variant.method == "GET" or variant.body == "bytes"
            for field in structs.fields(variant.request) if is_in_url else ():
                if field.encode_name not in {*described, variant.header}:
                    described.add(field.encode_name)
                    found.append(self._parameter(variant, "query", field, field.required))
        return found + self._headers(row, fields)

    def _headers(self, row: Row, fields: dict[str, structs.FieldInfo]) -> list[dict[str, Any]]:
        found = []
        # for raw bytes the header is Content-Type, which the body describes
        if row.header is not None and row.body != "bytes":
            found.append(self._parameter(row, "header", fields[row.header], row.needs_header))
        if row.response_body == "bytes":
            found += [_header(name, text) for name, text in _CONDITIONS.items()]
        if issubclass(row.request, Followed):
            found.append(_header("Last-Event-ID", _LAST_EVENT))
        return found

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
        more = {name: value for name, value in schema.items() if name != "anyOf"}
        return {**next(option for option in schema["anyOf"] if option.get("type") != "null"), **more}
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
