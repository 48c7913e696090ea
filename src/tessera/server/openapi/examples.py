"""Example values for the OpenAPI document, derived from schemas and from `field_texts`."""

from __future__ import annotations

import re
from typing import Any, Final

from tessera.server.openapi.field_texts import FIELDS, INFORMATIVE_FIELDS
from tessera.server.openapi.schemas import NULL, Schema

_SAMPLE_STRINGS: Final = (
    "review",
    "ws_house",
    "agt_ann",
    "role_reviewer",
    "0.0.1002",
    "a-key",
    "t_1",
    "text/plain",
    "0" * 64,
    "00-" + "1" * 32 + "-" + "1" * 16 + "-01",
)
# Requests that need one of several fields, or whose example must be harmless to paste.
_REQUESTS: Final = {
    "EraseTasks": {"labels": {"tenant": "acme"}, "dry_run": True},
    "EraseRecords": {"store": "customers", "prefix": "acme:", "dry_run": True},
    "EraseObjects": {"bucket": "cases", "prefix": "acme:", "dry_run": True},
    "RemoveQueue": {"name": "review", "dry_run": True},
}


class Examples:
    """A generator of example values for schemas, which may contain references."""

    def __init__(self, schemas: dict[str, Schema]) -> None:
        self._schemas = schemas

    def for_request(self, schema: Schema) -> Any:
        """Return an example request with the required fields and the most informative optional ones."""
        model = schema.get("$ref", "").rpartition("/")[2]
        return _REQUESTS.get(model) or self._of(schema, is_request=True)

    def for_response(self, schema: Schema) -> Any:
        """Return an example response with every field."""
        return self._of(schema, is_request=False)

    def field(self, name: str, schema: Schema, is_request: bool = True) -> Any:
        """Return an example value for the field `name`.

        A handwritten example is preferred, if there is one that fits `schema`. Otherwise an example is
        generated from `schema`.
        """
        doc = FIELDS.get(name)
        if doc is None or "const" in schema or not self._fits(doc.example, schema):
            return self._of(schema, is_request)
        return doc.example

    def _of(self, schema: Schema, is_request: bool) -> Any:
        if "$ref" in schema:
            return self._of(self._schemas[schema["$ref"].rsplit("/", 1)[-1]], is_request)
        if "anyOf" in schema:
            return None if NULL in schema["anyOf"] else self._of(schema["anyOf"][0], is_request)
        if "enum" in schema:
            return schema["enum"][0]
        if "const" in schema:
            return schema["const"]
        types = _types(schema)
        if "null" in types:
            return None
        match types:
            case ["object"]:
                return self._object(schema, is_request)
            case ["array"]:
                return [self._of(schema["items"], is_request)]
            case ["string"]:
                return _matching(schema)
            case ["integer" | "number"]:
                return schema.get("minimum", 1 if is_request else 0)
            case ["boolean"]:
                return True
        return {}

    def _object(self, schema: Schema, is_request: bool) -> Any:
        if "properties" not in schema:
            values = schema.get("additionalProperties")
            return {"review": self._of(values, is_request)} if values else {}
        required = set(schema.get("required", ()))
        return {
            name: self.field(name, subschema, is_request)
            for name, subschema in schema["properties"].items()
            if name in required or name in INFORMATIVE_FIELDS or not is_request
        }

    def _fits(self, value: Any, schema: Schema) -> bool:
        """Return True if a value has the schema's type. Object properties are not checked."""
        if "$ref" in schema:
            return False
        if "anyOf" in schema:
            return any(self._fits(value, subschema) for subschema in schema["anyOf"])
        if "enum" in schema:
            return value in schema["enum"]
        if isinstance(value, list) and "items" in schema:
            enough = len(value) >= schema.get("minItems", 0)
            return enough and all(self._fits(item, schema["items"]) for item in value)
        types = _types(schema)
        return not types or _type(value) in types or (_type(value) == "integer" and "number" in types)


def _matching(schema: Schema) -> str:
    """Return the first of `_SAMPLE_STRINGS` that matches the schema's pattern. Default: "…"."""
    if "pattern" not in schema:
        return "…"
    return next((form for form in _SAMPLE_STRINGS if re.search(schema["pattern"], form)), "…")


def _types(schema: Schema) -> list[str]:
    types = schema.get("type", [])
    return [types] if isinstance(types, str) else types


def _type(value: Any) -> str:
    names = {bool: "boolean", int: "integer", float: "number", str: "string", list: "array", dict: "object"}
    return names.get(type(value), "null")
