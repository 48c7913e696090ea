"""Check requests and responses against GitHub's published OpenAPI description."""

from __future__ import annotations

import re
from functools import cache, cached_property
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import httpx
import jsonschema_rs
import msgspec

from tests.repository.forges.team import Json

FILE = Path(__file__).parents[4] / ".venv/github/api.github.com.json"
# GitHub documents these for the whole API, and the description lists them only for some operations.
_GENERAL_ERRORS = (401, 403, 404, 429)
_FORMATS = {"uri": "https://example.org/", "date-time": "2020-01-01T00:00:00Z", "email": "a@example.org"}
_EMPTY = {"string": "", "integer": 0, "number": 0, "boolean": False, "array": [], "object": {}}
_MISSING = object()


class Violation(AssertionError):
    """A request or response that contradicts the description."""


class Operation:
    """One method on one path."""

    def __init__(self, definition: Json) -> None:
        self.id: str = definition["operationId"]
        self._definition = definition
        self._validators: dict[object, jsonschema_rs.Draft4Validator] = {}

    @cached_property
    def _parameters(self) -> dict[tuple[str, str], Json]:
        return {(one["in"], one["name"]): one for one in _resolved(self._definition.get("parameters", []))}

    @cached_property
    def _body(self) -> Json:
        return _resolved(self._definition.get("requestBody", {}))

    @cached_property
    def _responses(self) -> Json:
        general = {"content": {"application/json": {"schema": {"$ref": "#/components/schemas/basic-error"}}}}
        return _resolved(
            {**{str(code): general for code in _GENERAL_ERRORS}, **self._definition["responses"]}
        )

    def arguments(self, request: httpx.Request, in_path: dict[str, str]) -> Json:
        """Validate a request, and return its path parameters, query parameters and body fields."""
        found = {}
        for place, values in (("path", in_path), ("query", request.url.params)):
            for name, text in values.items():
                if (place, name) not in self._parameters:
                    raise Violation(f"{self.id} has no {place} parameter {name}")
                schema = self._parameters[place, name]["schema"]
                found[name] = int(text) if schema.get("type") == "integer" and text.isdigit() else text
                # `created` has the format of one time, but its description refers to the syntax of searches.
                for value in text.split("..") if name == "created" else [found[name]]:
                    self._check(f"parameter {name}", schema, value)
        if not request.content and not self._body.get("required"):
            return found
        if not request.content or not self._body:
            raise Violation(f"{self.id} {'needs a' if self._body else 'takes no'} body")
        body = msgspec.json.decode(request.content)
        schema = _schema(self._body)
        schema = schema["anyOf"][0] if schema.get("nullable") else schema
        if "properties" in schema:  # GitHub would silently ignore a misspelled field
            schema = {**schema, "additionalProperties": False}
        self._check("request body", schema, body)
        return found | body

    def document(self, status: int, fields: Any) -> Any:
        """Add the required fields that a response lacks, and validate it."""
        if str(status) not in self._responses:
            raise Violation(f"{self.id} never responds with {status}")
        if not (schema := _schema(self._responses[str(status)])):
            return fields
        document = _filled(schema, fields)
        self._check(f"response {status}", schema, document)
        return document

    def _check(self, what: str, schema: Json, value: Any) -> None:
        if what not in self._validators:
            self._validators[what] = jsonschema_rs.Draft4Validator(schema)
        for error in self._validators[what].iter_errors(value):
            raise Violation(f"{self.id}: {what} at {error.instance_path}: {error.message[-500:]}")


def find(method: str, path: str) -> tuple[Operation, dict[str, str]]:
    """Return the operation of a request, and the parameters in its percent-encoded path."""
    for pattern, names, operation in _routes(method.lower(), path.count("/")):
        if path.endswith(pattern.rpartition(")")[2]) and (match := re.fullmatch(pattern, path)):
            return operation, dict(zip(names, map(unquote, match.groups()), strict=True))
    raise Violation(f"GitHub has no operation {method} {path}")


@cache
def _description() -> Json:
    assert FILE.exists(), "GitHub's OpenAPI description is not installed: run `make forges`"
    return msgspec.json.decode(FILE.read_bytes())


@cache
def _routes(method: str, depth: int) -> list[tuple[str, list[str], Operation]]:
    """List the operations whose path has `depth` segments. A literal segment precedes a parameter."""
    return [
        (re.sub(r"\{.*?\}", "([^/]+)", path), re.findall(r"\{(.*?)\}", path), Operation(methods[method]))
        for path, methods in sorted(_description()["paths"].items())
        if method in methods and path.count("/") == depth
    ]


def _schema(message: Json) -> Json:
    return message.get("content", {}).get("application/json", {}).get("schema", {})


def _resolved(node: Any) -> Any:
    """Replace references with their targets, and OpenAPI's `nullable` with its equivalent in JSON Schema."""
    if isinstance(node, list):
        return [_resolved(item) for item in node]
    if not isinstance(node, dict):
        return node
    if "$ref" in node:
        return _component(node["$ref"])
    node = {key: _resolved(value) for key, value in node.items() if key not in ("example", "examples")}
    return {"anyOf": [node, {"type": "null"}], "nullable": True} if node.get("nullable") is True else node


@cache
def _component(reference: str) -> Json:
    _, _, section, name = reference.split("/")
    return _resolved(_description()["components"][section][name])


def _form(forms: list[Json], value: Any) -> Json:
    """Choose among a schema's alternatives: the first that fits a value, preferably without placeholders."""
    if not isinstance(value, dict):
        return next((form for form in forms if "type" not in form), forms[0])
    objects = [form for form in map(_combined, forms) if form.get("type") == "object"] or forms
    fitting = [form for form in objects if _fits(form.get("properties", {}), value)]
    complete = [form for form in fitting if value.keys() >= set(form.get("required", ()))]
    return (complete or fitting or objects)[0]


def _fits(properties: Json, value: Json) -> bool:
    return all(
        name in properties and each in properties[name].get("enum", [each]) for name, each in value.items()
    )


def _combined(schema: Json) -> Json:
    """Merge the parts of an `allOf` into one schema for objects."""
    if not (parts := schema.get("allOf")) or len(parts) == 1:
        return schema
    properties = {name: each for part in parts for name, each in part.get("properties", {}).items()}
    required = [name for part in parts for name in part.get("required", ())]
    return {"type": "object", "properties": properties, "required": required}


def _filled(schema: Json, value: Any) -> Any:
    """Complete a value with placeholders for its required fields."""
    if value is None or (value is _MISSING and schema.get("nullable")):
        return None
    if forms := schema.get("anyOf") or schema.get("oneOf") or schema.get("allOf"):
        return _filled(_form(forms, value), value)
    if value is _MISSING:
        value = schema.get("enum", [_FORMATS.get(schema.get("format"), _EMPTY[schema["type"]])])[0]
    if isinstance(value, list):
        return [_filled(schema["items"], item) for item in value]
    if not isinstance(value, dict) or "properties" not in schema:
        return value
    fields = dict.fromkeys(schema.get("required", ()), _MISSING) | value
    if unknown := fields.keys() - schema["properties"].keys():
        raise Violation(f"{schema.get('title', 'the response')} has no fields {sorted(unknown)}")
    return {name: _filled(schema["properties"][name], field) for name, field in fields.items()}
