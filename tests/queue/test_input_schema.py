"""JSON Schemas for park inputs, including hostile schemas whose cost must stay bounded."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from typing import Any

import pytest

from tessera.core.canonical_json import canonical
from tessera.core.errors import InvalidRequest
from tessera.core.limits import DETAIL_CHARS_MAX
from tessera.queue.parking.input_schema import INPUT_SCHEMA_BYTES_MAX, validate_input, validate_schema

MIB = 1 << 20
SOON = 5.0  # CPU seconds; bounded cases take about 1% of this, unbounded ones take hours


def text_of(schema: Any) -> str:
    """Serialize a schema as a park stores it."""
    return canonical(json.dumps(schema).encode(), "input_schema", INPUT_SCHEMA_BYTES_MAX)


def nested(levels: int, keyword: str, *, listed: bool = False) -> Any:
    """Build a schema that nests one keyword many times."""
    schema: Any = {}
    for _ in range(levels):
        schema = {keyword: [schema] if listed else schema}
    return schema


def refusal_of(rule: Callable[..., None], *args: str) -> str | None:
    """Return the rejection that a check raises. Any other exception fails the test."""
    try:
        rule(*args)
    except InvalidRequest as refusal:
        return refusal.detail
    return None


GOOD: list[Any] = [
    True, False, {}, {"type": "object"}, {"type": ["string", "null"]}, {"unknown": 1}, {"format": "nonsense"},
    {"pattern": "^a+$"}, {"patternProperties": {"^x-": {}}}, {"enum": [1, "a", None]}, {"const": {"a": 1}},
    {"$schema": "https://json-schema.org/draft/2020-12/schema"}, {"minItems": 1e300},
    {"$schema": "http://json-schema.org/draft-07/schema#", "items": [{}]}, {"$id": "https://example.com/x"},
    {"title": "é\x00\u2028"}, {"if": {"const": 1}, "then": {}, "else": False}, {"$anchor": "here"},
]  # fmt: skip


@pytest.mark.parametrize("schema", GOOD, ids=ascii)
def test_schemas(schema: Any) -> None:
    """Any schema that the standard allows is accepted, including unknown keywords."""
    validate_schema(text_of(schema))


BAD: list[Any] = [
    None, 1, "string", [], [{}], {"type": "text"}, {"type": 1}, {"minimum": "1"}, {"required": "a"},
    {"required": [1]}, {"maxLength": -1}, {"multipleOf": 0}, {"properties": []}, {"items": 1}, {"enum": 1},
    {"pattern": "("}, {"pattern": "(?=a)b"}, {"pattern": "(a)\\1"}, {"patternProperties": {"(": {}}},
    {"pattern": "a{1000}{1000}{1000}"}, {"$schema": "https://example.com/meta"}, {"$schema": 1},
    {"$id": ":::"}, {"$id": 5}, {"allOf": []}, {"not": 1},
]  # fmt: skip


@pytest.mark.parametrize("schema", BAD, ids=ascii)
def test_invalid_schema(schema: Any) -> None:
    """Schemas that are invalid, need backtracking or fail to compile are rejected with a clear message."""
    with pytest.raises(InvalidRequest, match=r"^input_schema(\.[^ ]+|): ") as refusal:
        validate_schema(text_of(schema))
    assert len(refusal.value.detail) <= DETAIL_CHARS_MAX
    assert "\n" not in refusal.value.detail


def test_schema_errors_have_a_path() -> None:
    """An error deep in a schema is reported with its path and the accepted values."""
    for wrong, why in (
        ({"type": "text"}, "type: must be one of string, number"),
        ({"pattern": "(?=a)b"}, "pattern: must be a valid regular expression without lookaround"),
        ({"minimum": "1"}, "minimum: the value is not of type"),
    ):
        refusal = refusal_of(validate_schema, text_of({"properties": {"n": wrong}}))
        assert refusal is not None
        assert refusal.startswith(f"input_schema.properties.n.{why}")


REFERENCES = [
    {"$ref": "#"}, {"$ref": "https://example.com/s"}, {"$ref": "file:///etc/passwd"}, {"$dynamicRef": "#a"},
    {"$recursiveRef": "#"}, {"properties": {"a": {"items": [{"$ref": "#/x"}]}}},
    {"$defs": {"a": {"$ref": "#"}}},
    {"unknown": [[{"$ref": "#"}]]},
]  # fmt: skip


@pytest.mark.parametrize("schema", REFERENCES, ids=ascii)
def test_references_are_rejected(schema: Any) -> None:
    """File, network and internal references are all rejected."""
    with pytest.raises(InvalidRequest, match="references are not allowed"):
        validate_schema(text_of(schema))


@pytest.mark.parametrize("keyword", ["unevaluatedProperties", "unevaluatedItems"])
@pytest.mark.parametrize("levels", [1, 40])
def test_exponential_keywords_are_rejected(keyword: str, levels: int) -> None:
    """Keywords with exponential cost are rejected before compilation."""
    schema: Any = {}
    for _ in range(levels):
        schema = {keyword: {"minimum": -1}, "anyOf": [schema]}
    began = time.process_time()
    with pytest.raises(InvalidRequest, match="unevaluated"):
        validate_schema(text_of(schema))
    assert time.process_time() - began < SOON


@pytest.mark.parametrize(
    ("keyword", "listed"), [("not", False), ("items", False), ("allOf", True), ("anyOf", True)]
)
@pytest.mark.parametrize("levels", [100, 240, 248])
def test_deep_schemas(keyword: str, listed: bool, levels: int) -> None:
    """A schema of any depth is accepted or rejected, and never causes an internal error."""
    refusal = refusal_of(validate_schema, text_of(nested(levels, keyword, listed=listed)))
    assert refusal is None or levels > 100
    assert refusal is None or refusal.startswith("input_schema")


@pytest.mark.parametrize(
    "schema", [{"enum": [1]}, {"const": 1}, {"uniqueItems": True}, {"type": "array"}, True]
)
@pytest.mark.parametrize("levels", [10, 200, 260, 499])
def test_deep_inputs(schema: Any, levels: int) -> None:
    """An input of any allowed depth is accepted or rejected, and never causes an internal error."""
    document = "[" * levels + "]" * levels
    refusal = refusal_of(validate_input, document, text_of(schema))
    if schema in ({"enum": [1]}, {"const": 1}):
        assert refusal is not None
        assert refusal.startswith("input: ")
    else:
        assert refusal is None


@pytest.mark.parametrize(
    "pattern", ["^(a+)+$", "^(a|a)*$", "(.*)*x", "^(([a-z])+.)+[A-Z]([a-z])+$", "a*a*a*b"]
)
def test_catastrophic_patterns(pattern: str) -> None:
    """A pattern that would hang a backtracking engine runs in linear time."""
    schema = text_of({"pattern": pattern})
    document = json.dumps("a" * (MIB - 3) + "!")
    validate_schema(schema)
    began = time.process_time()
    with pytest.raises(InvalidRequest, match="does not match"):
        validate_input(document, schema)
    assert time.process_time() - began < SOON


def test_many_large_patterns() -> None:
    """A schema full of expensive patterns is compiled or rejected quickly."""
    schema = text_of({"allOf": [{"pattern": f"\\w{{{200 + n}}}"} for n in range(300)]})
    began = time.process_time()
    validate_schema(schema)
    assert time.process_time() - began < SOON


@pytest.mark.parametrize("item", ["%d", '{"a":%d}', "[%d]", '"%d"'])
def test_unique_items(item: str) -> None:
    """Checking 60,000 items for uniqueness does not take quadratic time."""
    document = "[" + ",".join(item % number for number in range(60_000)) + "]"
    began = time.process_time()
    validate_input(document, text_of({"uniqueItems": True}))
    assert time.process_time() - began < SOON


INVALID = [
    ('"hush"', {"type": "number"}, "input"),
    ('{"go":"hush"}', {"properties": {"go": {"type": "boolean"}}}, "input.go"),
    ('[1,["hush"]]', {"items": {"items": {"type": "number"}}}, "input[1][0]"),
    ('{"a b":["hush"]}', {"additionalProperties": {"items": {"maxLength": 3}}}, "input.a b[0]"),
    ('"hush"', {"enum": ["a"]}, "input"),
    ('"hush"', {"const": 1}, "input"),
    ('"hush"', {"pattern": "^a$"}, "input"),
    ('"hush"', False, "input"),
    ('"hush"', {"anyOf": [{"type": "null"}, {"maxLength": 1}]}, "input"),
    ('["hush","hush"]', {"uniqueItems": True}, "input"),
    ("{}", {"required": ["go"]}, "input"),
]  # fmt: skip


@pytest.mark.parametrize(("document", "schema", "path"), INVALID)
def test_inputs_that_fail_a_schema(document: str, schema: Any, path: str) -> None:
    """The error gives the path of the first violation and echoes no input value."""
    with pytest.raises(InvalidRequest) as refusal:
        validate_input(document, text_of(schema))
    assert refusal.value.detail.startswith(path + ": ")
    assert "hush" not in refusal.value.detail


@pytest.mark.parametrize(
    ("document", "schema"),
    [
        ("null", {}), ("1", True), ('{"go":true}', {"required": ["go"]}), ("[]", {"items": False}),
        ("9007199254740991", {"type": "integer"}), ('"\\u0000é"', {"maxLength": 2}),
        ("1", {"format": "email"}),
    ],
)  # fmt: skip
def test_what_a_schema_allows(document: str, schema: Any) -> None:
    """Valid inputs are accepted."""
    validate_input(document, text_of(schema))
