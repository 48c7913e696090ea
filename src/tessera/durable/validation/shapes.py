"""Shapes: objects that validate JSON, convert it to a Python type, and give the type's JSON Schema.

Neither msgspec nor Pydantic can convert every type. For example, msgspec rejects a union of dataclasses, or a
struct that contains a Pydantic model. So this module walks containers, unions and classes with fields itself.
It leaves scalars to msgspec and Pydantic's types to Pydantic.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from types import GenericAlias
from typing import Any, NamedTuple

import msgspec

from tessera.core.documents.plain_json import InvalidValue, plain_json

Schema = dict[str, Any]


class Shape:
    """Base class for objects that validate JSON and convert it to one Python type.

    Used directly, it represents `Any` and accepts all JSON unchanged.

    Attributes:
        plain: The type, if it is made only of JSON's types. msgspec then checks a whole value in one call.
    """

    plain: Any = None

    def decode(self, data: Any) -> Any:
        """Convert plain JSON to a value, or raise `InvalidValue`."""
        return data

    def schema(self, outer: tuple[Shape, ...]) -> Schema:
        """Return the type's JSON Schema, with references inlined.

        `outer` holds the enclosing types, so that a recursive type does not expand forever.
        """
        return {}


class Scalar(Shape):
    """A type that msgspec converts: a string, number, literal, enum, date, UUID, decimal or bytes."""

    def __init__(self, hint: Any) -> None:
        self.hint = hint
        self.plain = hint if hint in (str, int, float, bool) else None

    def decode(self, data: Any) -> Any:
        try:
            return data if type(data) is self.plain else msgspec.convert(data, self.hint)
        except msgspec.ValidationError as error:
            reason = str(error).replace("`", "")
            if reason.startswith("Invalid enum value"):  # the message quotes the value, which may be private
                reason = f"expected one of {self.schema(()).get('enum')}"
            raise InvalidValue(reason[0].lower() + reason[1:]) from None

    def schema(self, outer: tuple[Shape, ...]) -> Schema:
        return _inlined(msgspec.json.schema(self.hint))


class Converted(Shape):
    """The shape of a type that is built from a simpler value, as a `Path` is built from a string.

    `inner` is the simpler value's shape, and `build` converts that value to the final type.
    """

    def __init__(self, inner: Shape, build: Callable[[Any], Any], extra: Schema | None = None) -> None:
        self.inner = inner
        self.build = build
        self.extra = extra or {}

    def decode(self, data: Any) -> Any:
        return _built(self.build, self.inner.decode(data))

    def schema(self, outer: tuple[Shape, ...]) -> Schema:
        return self.inner.schema(outer) | self.extra


class Pydantic(Shape):
    """A type that a Pydantic `TypeAdapter` validates."""

    def __init__(self, adapter: Any) -> None:
        self.adapter = adapter

    def decode(self, data: Any) -> Any:
        try:
            # JSON mode, because a strict model accepts dates and tuples as JSON only in that mode.
            return self.adapter.validate_json(msgspec.json.encode(data), by_alias=True, by_name=True)
        except Exception as error:  # a validator can raise anything
            if not hasattr(error, "error_count"):
                raise InvalidValue(f"{type(error).__name__}: {error}") from None
            first = getattr(error, "errors")()[0]  # noqa: B009 - Pydantic's class cannot be imported
            invalid = InvalidValue(first["msg"])
            for step in reversed(first["loc"]):
                invalid.inside(step)
            raise invalid from None

    def schema(self, outer: tuple[Shape, ...]) -> Schema:
        return _inlined(self.adapter.json_schema())


class Array(Shape):
    """A list, set or tuple of any length."""

    def __init__(self, build: Callable[[Any], Any], item: Shape) -> None:
        self.build = build
        self.item = item
        if build is list and (inner := _plain_type(item)):
            self.plain = GenericAlias(list, inner)

    def decode(self, data: Any) -> Any:
        _expect(data, list)
        if self.plain:
            with suppress(msgspec.ValidationError):  # the code below gives a better message
                return msgspec.convert(data, self.plain)
        return _built(self.build, [_member(self.item, item, index) for index, item in enumerate(data)])

    def schema(self, outer: tuple[Shape, ...]) -> Schema:
        return {"type": "array", "items": self.item.schema(outer)}


class Dictionary(Shape):
    """Validates and converts the JSON for a `dict` type, whose keys are stored as strings."""

    def __init__(self, key: Shape, item: Shape) -> None:
        self.key = key
        self.item = item
        if _plain_type(key) in (str, Any) and (inner := _plain_type(item)):
            self.plain = GenericAlias(dict, (str, inner))

    def decode(self, data: Any) -> Any:
        _expect(data, dict)
        return {self._key(key): _member(self.item, item, key) for key, item in data.items()}

    def _key(self, text: str) -> Any:
        try:
            return self.key.decode(text)
        except InvalidValue as error:
            try:
                return self.key.decode(msgspec.json.decode(text, type=int | float))
            except (msgspec.DecodeError, InvalidValue):
                raise InvalidValue(f"invalid key: {error.reason}").inside(text) from None

    def schema(self, outer: tuple[Shape, ...]) -> Schema:
        return {"type": "object", "additionalProperties": self.item.schema(outer)}


class Field(NamedTuple):
    """A field of a dataclass, struct, `TypedDict` or tuple. `key` is the field's name in JSON."""

    name: str
    key: str
    shape: Shape
    required: bool
    default: Any = msgspec.NODEFAULT


class Record(Shape):
    """A dataclass, struct, `TypedDict` or tuple with fixed fields.

    Attributes:
        fields: The type's fields. They are added after construction, to allow recursive types.
        build: Creates the value from a dict of the fields that are present.
        as_array: True if the fields are stored by position.
        unknown: What happens to other keys: `ignore`, `keep` or `forbid`.
    """

    def __init__(
        self, build: Callable[[dict[str, Any]], Any], *, as_array: bool = False, unknown: str = "ignore"
    ) -> None:
        self.fields: list[Field] = []
        self.build = build
        self.as_array = as_array
        self.unknown = unknown

    def decode(self, data: Any) -> Any:
        _expect(data, list if self.as_array else dict)
        if self.as_array:
            if len(data) > len(self.fields):
                raise InvalidValue(f"expected at most {len(self.fields)} items, got {len(data)}")
            data = {field.key: item for field, item in zip(self.fields, data, strict=False)}
        if self.unknown == "forbid" and (extra := data.keys() - {field.key for field in self.fields}):
            expected = ", ".join(field.key for field in self.fields) or "none"
            raise InvalidValue(f"unknown name; expected: {expected}").inside(min(extra))
        values = dict(data) if self.unknown == "keep" else {}
        for index, field in enumerate(self.fields):
            name_or_index = index if self.as_array else field.key
            if field.key in data:
                values[field.name] = _member(field.shape, data[field.key], name_or_index)
            elif field.required:
                raise InvalidValue("is required").inside(name_or_index)
        return _built(self.build, values)

    def schema(self, outer: tuple[Shape, ...]) -> Schema:
        if self in outer:  # a recursive type is checked by `decode` alone
            return {}
        parts = {field.key: field.shape.schema((*outer, self)) | _default(field) for field in self.fields}
        required = [field.key for field in self.fields if field.required]
        if self.as_array:
            items = {"prefixItems": list(parts.values())} if parts else {}
            return {"type": "array", **items, "minItems": len(required), "maxItems": len(parts)}
        closed = {"additionalProperties": False} if self.unknown == "forbid" else {}
        return {"type": "object", "properties": parts, "required": required, **closed}


class Choice(Shape):
    """A `Shape` for a union type, such as `A | B`.

    If the JSON is valid for several of the types, the first that loses no information is chosen. Failing
    that, the type that keeps the most keys is chosen.
    """

    def __init__(self, members: list[Shape]) -> None:
        self.members = members

    def decode(self, data: Any) -> Any:
        accepted = []
        errors = []
        for member in self.members:
            try:
                accepted.append(member.decode(data))
            except InvalidValue as error:
                errors.append(error)
        if not accepted:
            deepest = max(errors, key=lambda error: len(error.path))
            reasons = dict.fromkeys(error.reason for error in errors)
            raise deepest if deepest.path else InvalidValue(", or ".join(reasons))
        return accepted[0] if len(accepted) == 1 else max(accepted, key=lambda value: _fit(value, data))

    def schema(self, outer: tuple[Shape, ...]) -> Schema:
        return {"anyOf": [member.schema(outer) for member in self.members]}


class Alias(Shape):
    """A named type alias, which may refer to itself. `inner` is set after construction."""

    inner = Shape()

    def decode(self, data: Any) -> Any:
        return self.inner.decode(data)

    def schema(self, outer: tuple[Shape, ...]) -> Schema:
        return {} if self in outer else self.inner.schema((*outer, self))


def _plain_type(shape: Shape) -> Any:
    return Any if type(shape) is Shape else shape.plain


def _fit(value: object, data: Any) -> tuple[bool, int]:
    """Score how faithfully `value` represents the JSON `data`, to choose among a union's types.

    Return whether `value` encodes back to exactly `data`, and the number of keys that are preserved.
    """
    try:
        encoded = plain_json(value)
    except InvalidValue:
        return False, 0
    return encoded == data and type(encoded) is type(data), _shared_keys(encoded, data)


def _shared_keys(first: Any, second: Any) -> int:
    if isinstance(first, dict) and isinstance(second, dict):
        return sum(1 + _shared_keys(first[key], second[key]) for key in first.keys() & second.keys())
    if isinstance(first, list) and isinstance(second, list):
        return sum(map(_shared_keys, first, second))
    return 0


def _expect(data: object, kind: type) -> None:
    if not isinstance(data, kind):
        names = {dict: "object", list: "array", type(None): "null"}
        raise InvalidValue(f"expected {names[kind]}, got {names.get(type(data), type(data).__name__)}")


def _member(shape: Shape, data: Any, name_or_index: object) -> Any:
    """Decode one item of a container, adding its name or index to the path in an error."""
    try:
        return shape.decode(data)
    except InvalidValue as error:
        raise error.inside(name_or_index) from None


def _built(build: Callable[[Any], Any], parts: Any) -> Any:
    try:
        return build(parts)
    except RecursionError:
        raise
    except Exception as error:  # a constructor or `__post_init__` can raise anything
        raise InvalidValue(f"{type(error).__name__}: {error}") from None


def _default(field: Field) -> Schema:
    try:
        return {} if field.required else {"default": plain_json(field.default)}
    except InvalidValue:
        return {}


def _inlined(schema: Schema) -> Schema:
    """Replace each `$ref` in a JSON Schema with its definition. A recursive `$ref` is dropped."""
    definitions = schema.pop("$defs", {})

    def inline(part: Any, outer: tuple[str, ...]) -> Any:
        if isinstance(part, list):
            return [inline(item, outer) for item in part]
        if not isinstance(part, dict):
            return part
        rest = {key: inline(item, outer) for key, item in part.items() if key != "$ref"}
        if "oneOf" in rest and "discriminator" in rest:  # its mapping names the definitions
            del rest["discriminator"]
            rest["anyOf"] = rest.pop("oneOf")
        name = str(part.get("$ref", "")).rpartition("/")[2]
        if name not in definitions or name in outer:
            return rest
        return inline(definitions[name], (*outer, name)) | rest

    return inline(schema, ())
