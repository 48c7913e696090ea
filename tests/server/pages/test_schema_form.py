"""Generating forms from JSON Schemas, and converting submitted forms to JSON."""

from __future__ import annotations

import json
from typing import Any

import msgspec
import pytest

from tessera.core.errors import InvalidRequest
from tessera.server.pages.questions.form_answers import Answer, Form
from tessera.server.pages.questions.schema_form import Field, fields_of


def input_of(fields: list[Field], given: Form) -> bytes:
    """Return the JSON for a submitted form."""
    return Answer(fields, given).checked()


def form(**properties: Any) -> list[Field]:
    """Return the fields for an object with the given optional properties."""
    fields = fields_of(json.dumps({"type": "object", "properties": properties}))
    assert fields is not None
    return fields


def filled(fields: list[Field], *values: Any) -> Any:
    """Return the JSON produced by the given values, one or more per field."""
    given = {
        field.input: value if isinstance(value, list) else [value]
        for field, value in zip(fields, values, strict=True)
    }
    return msgspec.json.decode(input_of(fields, given))


@pytest.mark.parametrize(
    ("schema", "widget"),
    [({"type": "string"}, "long"), ({"type": "string", "maxLength": 40}, "text"),
     ({"type": "string", "format": "date"}, "date"), ({"type": "integer"}, "integer"),
     ({"type": "number"}, "number"), ({"type": "boolean"}, "boolean"), ({"enum": [1, "a", None]}, "choice"),
     ({"const": 3}, "choice"), ({"type": "array", "items": {"enum": ["a"]}}, "choices"),
     ({"type": "array", "items": {"type": "string"}}, "lines"), ({"type": "object"}, "json"), (True, "json"),
     ({"type": ["string", "null"]}, "long"), ({"anyOf": [{"type": "string"}]}, "long"), ({}, "json")],
)  # fmt: skip
def test_each_property_gets_a_field(schema: Any, widget: str) -> None:
    """Simple properties get a matching widget. Others get a JSON field."""
    (field,) = form(p=schema)

    assert (field.name, field.widget, field.required) == ("p", widget, False)


@pytest.mark.parametrize(
    "schema",
    [True, {}, {"type": "object"}, {"type": "array"}, {"type": "object", "properties": {}},
     {"anyOf": [{"type": "object"}], "properties": {"a": {}}}, {"properties": {"a": {}}, "required": ["b"]},
     {"properties": {str(number): {} for number in range(41)}}, {"properties": [1]}],
)  # fmt: skip
def test_complex_schemas_fall_back_to_json(schema: Any) -> None:
    """Combined schemas, open-ended or oversized objects, and arrays fall back to JSON."""
    assert fields_of(json.dumps(schema)) is None


@pytest.mark.parametrize(
    ("schema", "given", "value"),
    [
        ({"type": "boolean"}, "false", False),
        ({"type": "integer"}, " 7 ", 7),
        ({"enum": ["x"]}, '"x"', "x"),
        ({"type": "string"}, "a\r\nb", "a\nb"),
    ],
)
def test_a_scalar_schema_produces_one_field(schema: Any, given: str, value: Any) -> None:
    """A schema for one simple value produces one field, whose value is the input."""
    fields = fields_of(json.dumps(schema))
    assert fields is not None

    assert filled(fields, given) == value


def test_field_values_become_the_input() -> None:
    """Each field produces a value of its type under its property name. Empty fields are omitted."""
    fields = form(
        a={"type": "string"},
        b={"type": "integer"},
        c={"type": "number"},
        d={"type": "boolean"},
        e={"enum": [None, "x"]},
        f={"type": "array", "items": {"enum": [1, 2]}},
        g={},
        h={"type": "string"},
    )

    assert filled(fields, "1", "-3", "1.5e3", "true", "null", ["1", "2"], '{"k": []}', "") == {
        "a": "1",
        "b": -3,
        "c": 1500.0,
        "d": True,
        "e": None,
        "f": [1, 2],
        "g": {"k": []},
    }


@pytest.mark.parametrize(
    ("schema", "given"),
    [({"type": "integer"}, "1.0"), ({"type": "integer"}, "0x1"), ({"type": "integer"}, "\u0661"),
     ({"type": "number"}, "NaN"), ({"type": "number"}, "1,2"), ({"type": "boolean"}, "yes"),
     ({"enum": ["a"]}, "a"), ({"type": "array", "items": {"enum": ["a"]}}, '"b"'), ({}, "{"),
     ({}, '1,"more":2'), ({}, "[" * 5_000)],
)  # fmt: skip
def test_an_invalid_value_is_rejected(schema: Any, given: str) -> None:
    """An invalid value is rejected with the field's label."""
    fields = form(p={**schema, "title": "The label"})

    with pytest.raises(InvalidRequest, match=r"^The label: "):
        filled(fields, given)


def test_required_fields_cannot_be_empty() -> None:
    """A required field may not be empty, except for text and lists, which become empty values."""
    texts = {
        "s": {"type": "string"},
        "t": {"type": "array", "items": {"enum": [1]}},
        "n": {"type": "integer"},
    }
    fields = fields_of(json.dumps({"properties": texts, "required": ["s", "t"]}))
    needs = fields_of(json.dumps({"properties": texts, "required": ["n"]}))
    assert fields is not None
    assert needs is not None

    assert [field.name for field in fields] == ["s", "t", "n"]
    assert [field.name for field in needs] == ["s", "t", "n"]
    assert msgspec.json.decode(input_of(fields, {})) == {"s": "", "t": []}
    with pytest.raises(InvalidRequest, match="N: a value is required"):
        input_of(needs, {})


def test_a_field_uses_its_propertys_metadata() -> None:
    """A field takes its property's title, description, default and bounds, ignoring wrongly typed ones."""
    (field,) = form(
        p={
            "type": "integer",
            "title": "T",
            "description": "D",
            "default": 3,
            "minimum": 1,
            "maximum": 9,
        }
    )
    (strange,) = form(p={"type": "string", "title": 5, "description": [], "maxLength": 10, "default": "d"})

    assert (field.label, field.help, field.initial, field.low, field.high) == ("T", "D", "3", "1", "9")
    assert (strange.label, strange.help, strange.initial, strange.longest) == ("P", "", "d", "10")
