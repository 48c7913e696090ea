"""HTML form fields generated from a JSON Schema.

A form is generated for a simple value or an object. A property without a suitable widget is entered as JSON.
The form is a convenience: the operation still validates against the schema.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec
from msgspec import Struct

FIELDS_MAX: Final = 40  # per object
LEVELS_MAX: Final = 4  # of nested objects
CHOICES_MAX: Final = 200
BUTTONS_MAX: Final = 4
BUTTON_CHARS_MAX: Final = 30
LONG_CHARS: Final = 120  # longer strings get a multi-line input
TEXTS: Final = ("text", "long")
_SCALARS: Final = (*TEXTS, "integer", "number", "decimal", "date")
_FORMATS: Final = {"date": "date", "date-time": "instant", "decimal": "decimal"}
_COMBINED: Final = frozenset(
    {"allOf", "anyOf", "oneOf", "not", "if", "then", "else", "patternProperties", "dependentSchemas",
     "dependentRequired", "dependencies", "propertyNames", "minProperties", "prefixItems", "contains"}
)  # fmt: skip
_LIMIT_WORDS: Final = {
    "minimum": "at least",
    "exclusiveMinimum": "more than",
    "maximum": "at most",
    "exclusiveMaximum": "less than",
}


class Field(Struct, frozen=True):
    """One field of an HTML form, generated from a JSON Schema.

    Attributes:
        name: The JSON property, or None if the field is the entire value.
        widget: The kind of input: text, long, integer, number, decimal, date, instant, boolean, choice,
            choices, json, group (a nested object) or lines (an array, entered one item per line).
        schema: The field's JSON Schema. Whether null is allowed is recorded in `nullable` instead.
        choices: The values to choose from, JSON-encoded.
        parts: The fields of a group, or the field that describes one item of `lines`.
    """

    input: str
    name: str | None
    label: str
    help: str
    widget: str
    required: bool
    nullable: bool
    schema: dict[str, Any]
    choices: tuple[str, ...] = ()
    parts: tuple[Field, ...] = ()
    default: Any = None

    @property
    def needs_value(self) -> bool:
        """True if the field cannot be left out or be null."""
        return self.required and not self.nullable

    @property
    def prefilled(self) -> list[str]:
        """The field's default as form values: what the browser submits if the user changes nothing."""
        if self.default is None or self.widget == "group":
            return []
        if self.widget == "choices":
            return list(map(_json, self.default)) if isinstance(self.default, list) else []
        if self.widget == "lines" and isinstance(self.default, list):
            return ["\n".join(map(_plain, self.default))]
        return [_json(self.default) if self.widget in ("choice", "json") else _plain(self.default)]

    @property
    def initial(self) -> str:
        """The initial value of the form field."""
        return next(iter(self.prefilled), "")

    @property
    def low(self) -> str:
        """The input's HTML `min` attribute, or "" if the schema sets no minimum."""
        return _bound(self.schema.get("minimum"))

    @property
    def high(self) -> str:
        """The input's HTML `max` attribute, or "" if the schema sets no maximum."""
        return _bound(self.schema.get("maximum"))

    @property
    def bounds(self) -> str:
        """A sentence with the schema's limits for a number, or "" if it has none."""
        if self.low and self.high:
            return f"From {self.low} to {self.high}."
        limits = ((words, _bound(self.schema.get(keyword))) for keyword, words in _LIMIT_WORDS.items())
        phrase = " and ".join(f"{words} {limit}" for words, limit in limits if limit)
        return phrase and f"{phrase.capitalize()}."

    @property
    def longest(self) -> str:
        """The input's HTML `maxlength` attribute, or "" if the schema does not limit the length."""
        return _bound(self.schema.get("maxLength"))

    @property
    def options(self) -> list[tuple[str, str]]:
        """The value and label of each choice."""
        if self.widget == "boolean":
            return [("true", "Yes"), ("false", "No")]
        return [(choice, _plain(msgspec.json.decode(choice)) or choice) for choice in self.choices]


def fields_of(schema: str) -> list[Field] | None:
    """Return the form fields for a JSON Schema, or None if the schema is too complex for a form."""
    field = _field("field", None, msgspec.json.decode(schema), required=True, default=None, levels=LEVELS_MAX)
    if field.widget == "group":
        return list(field.parts)
    return None if field.widget == "json" else [msgspec.structs.replace(field, input="field-0")]


def button_field(fields: list[Field] | None) -> Field | None:
    """Return the field whose options can be shown as the form's submit buttons, or None.

    The field must be the form's only field or its only required field. It must ask for yes or no, or for
    exactly one of a few short options.
    """
    candidates = [field for field in fields or () if field.required or len(fields or ()) == 1]
    if len(candidates) != 1 or (field := candidates[0]).widget not in ("boolean", "choice"):
        return None
    labels = [label for _, label in field.options]
    is_short = len(labels) <= BUTTONS_MAX and all(len(label) <= BUTTON_CHARS_MAX for label in labels)
    return field if is_short and len(set(labels)) == len(labels) and not field.nullable else None


def _field(
    input_name: str, name: str | None, subschema: object, required: bool, default: Any, levels: int
) -> Field:
    """Build the form field for one JSON Schema.

    If `default` is not None, it overrides the schema's own default.
    """
    schema, nullable = _simplified(subschema if isinstance(subschema, dict) else {})
    default = schema.get("default") if default is None else default
    widget, choices = _widget(schema) if _COMBINED.isdisjoint(schema) else ("json", ())
    parts: tuple[Field, ...] = ()
    if widget == "json" and levels and _COMBINED.isdisjoint(schema):
        if schema.get("type") == "array":
            item = _field(input_name, None, schema.get("items"), required=True, default=None, levels=0)
            if item.widget in _SCALARS:
                widget = "lines"
                parts = (item,)
        elif parts := _properties(input_name, schema, default, levels):
            widget = "group"
    title = schema.get("title")
    # A model's or an enum's title is the name of its class, which says less than the property's name.
    is_class_name = widget in ("group", "choice") and isinstance(title, str) and title.isidentifier()
    if not isinstance(title, str) or not title.strip() or is_class_name:
        title = (name or "answer").replace("_", " ")
        title = title[:1].upper() + title[1:]
    description = schema.get("description")
    return Field(
        input=input_name,
        name=name,
        label=title,
        help=description if isinstance(description, str) else "",
        widget=widget,
        required=required,
        nullable=nullable,
        schema=schema,
        choices=choices,
        parts=parts,
        default=default,
    )


def _properties(input_name: str, schema: dict[str, Any], default: Any, levels: int) -> tuple[Field, ...]:
    """Return a form field for each property of an object schema, or () if it is too complex."""
    properties = schema.get("properties")
    required = schema.get("required")
    needed = set(required) if isinstance(required, list) else set()
    if not isinstance(properties, dict) or len(properties) > FIELDS_MAX or not needed <= properties.keys():
        return ()
    names = sorted(properties)
    defaults = default if isinstance(default, dict) else {}
    return tuple(
        _field(
            f"{input_name}-{names.index(name)}",
            name,
            subschema,
            name in needed,
            defaults.get(name),
            levels - 1,
        )
        for name, subschema in properties.items()
    )


def _simplified(schema: dict[str, Any]) -> tuple[dict[str, Any], bool]:
    """Simplify a JSON Schema such as "string or null" to just "string".

    Returns the simplified schema, and True if the original allowed null.
    """
    kinds = schema.get("type")
    if isinstance(kinds, list):
        others = [kind for kind in kinds if kind != "null"]
        return (schema | {"type": others[0]} if len(others) == 1 else schema), "null" in kinds
    keyword = next((word for word in ("anyOf", "oneOf", "allOf") if word in schema), "")
    branches = schema.get(keyword)
    if not isinstance(branches, list) or not all(isinstance(branch, dict) for branch in branches):
        return schema, False
    rest = {key: value for key, value in schema.items() if key != keyword}
    others = [branch for branch in branches if branch.get("type") != "null"]
    nullable = len(others) < len(branches)
    if "properties" in rest or (keyword == "allOf" and len(branches) > 1):
        return schema, False
    if len(others) == 1:
        inner, inner_nullable = _simplified(others[0])
        return inner | rest, nullable or inner_nullable
    if [branch.get("type") for branch in others] == ["number", "string"]:  # Pydantic's `Decimal`
        return others[0] | rest | {"format": "decimal"}, nullable
    if others and all("const" in branch or "enum" in branch for branch in others):
        values = [value for branch in others for value in branch.get("enum", [branch.get("const")])]
        return rest | {"enum": values}, nullable
    return schema, nullable


def _widget(schema: dict[str, Any]) -> tuple[str, tuple[str, ...]]:
    choices = _choices(schema)
    if choices is not None:
        return "choice", choices
    kind = schema.get("type")
    special = _FORMATS.get(str(schema.get("format")))
    if special and (kind == "string" or (kind, special) == ("number", "decimal")):
        return special, ()
    if kind in ("integer", "number", "boolean"):
        return kind, ()
    if kind == "string":
        longest = schema.get("maxLength")
        short = (
            (isinstance(longest, int) and longest <= LONG_CHARS) or "format" in schema or "pattern" in schema
        )
        return ("text" if short else "long"), ()
    items = schema.get("items")
    if kind == "array" and isinstance(items, dict) and (choices := _choices(items)) is not None:
        return "choices", choices
    return "json", ()


def _choices(schema: dict[str, Any]) -> tuple[str, ...] | None:
    values = [schema["const"]] if "const" in schema else schema.get("enum")
    if not isinstance(values, list) or not 0 < len(values) <= CHOICES_MAX:
        return None
    return tuple(_json(value) for value in values)


def _json(value: object) -> str:
    return msgspec.json.encode(value).decode()


def _plain(value: object) -> str:
    return value if isinstance(value, str) else _json(value)


def _bound(value: object) -> str:
    return _json(value) if isinstance(value, int | float) and not isinstance(value, bool) else ""
