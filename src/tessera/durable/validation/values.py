"""Convert task arguments and answers to JSON and back by validation. For results, see `stored/`.

A value that silently comes back changed would make a replay differ from the first run. Every value is
therefore decoded again as soon as it is encoded, and rejected unless the copy equals the original.

The copy may still have other key orders, zones and built-in containers. A task's arguments get those back
from `arguments/`, and a result from `stored/`.
"""

from __future__ import annotations

import gc
import hashlib
import inspect
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Set
from contextlib import suppress
from datetime import datetime, time
from enum import Enum
from typing import Any, Final
from weakref import WeakKeyDictionary

import msgspec

from tessera.core.annotations import annotations_of
from tessera.core.documents.plain_json import InvalidValue, fields_of, plain_json
from tessera.durable.validation.hints import awaited, closure_of, evaluate, underlying
from tessera.durable.validation.shape_builder import shape_of
from tessera.durable.validation.shapes import Shape

_SCALARS: Final = (str, int, float)
_SEQUENCES: Final = (list, tuple, deque)
_JSON_TYPES: Final = {dict, list, str, int, float, bool, type(None)}
_SUBSCHEMAS: Final = ("items", "prefixItems", "anyOf", "oneOf", "additionalProperties")
_return_hints: WeakKeyDictionary[Any, Any] = WeakKeyDictionary()


def from_json(data: Any, hint: Any) -> Any:
    """Validate plain JSON and convert it to a value of the given type.

    Raises:
        InvalidValue: The JSON does not match the type.
    """
    return decode(data, _shape(hint))


def decode(data: Any, shape: Shape) -> Any:
    """Validate plain JSON and convert it to the type that `shape` describes, or raise `InvalidValue`."""
    try:
        return shape.decode(data)
    except RecursionError:
        raise InvalidValue("the data is nested too deeply for Python's recursion limit") from None


def round_trip(value: object, shape: Shape) -> tuple[Any, Any]:
    """Encode `value` as plain JSON and decode it again. Return `(JSON data, decoded copy)`.

    Raises:
        InvalidValue: `value` does not have the type that `shape` describes, or the copy differs from `value`.
    """
    if shape.plain is not None and (data := _copy_if_json(value)) and (copy := decode(data, shape)) == data:
        return data, copy
    data = plain_json(value)
    try:
        return data, _faithful_copy(value, data, shape)
    except InvalidValue:
        # A Pydantic field may be written under an alias that it is not read from.
        by_name = plain_json(value, aliases=False)
        if by_name == data:
            raise
    return by_name, _faithful_copy(value, by_name, shape)


def sendable(value: object) -> Any:
    """Return a message or an answer as plain JSON. Raise `InvalidValue` if that would lose a time zone."""
    data = plain_json(value)
    for part in parts_of(value):
        zone = part.tzinfo if isinstance(part, datetime | time) else None
        if zone is not None and zone.utcoffset(None) is None:
            raise InvalidValue(
                f"a time in the zone {zone} would reach the task with a fixed offset. Send it in UTC, with "
                "astimezone(datetime.UTC), and the zone's name in a separate field"
            )
    return data


def parts_of(value: object) -> Iterator[object]:
    """Yield a value without cycles, and everything inside it."""
    pending = [value]
    while pending:
        part = pending.pop()
        yield part
        members = fields_of(part) or part
        if isinstance(members, Mapping):
            pending += (*members, *members.values())
        elif isinstance(members, list | tuple | deque | Set):
            pending += members


def schema_of(hint: Any) -> dict[str, Any]:
    """Return a JSON Schema for the type `hint`, for validating a person's answer to an approval.

    The schema has no `$ref`. It rejects unknown fields unless the type allows them, which catches misspelled
    names.

    The schema omits what the store cannot check, such as the inner levels of a recursive type. Validate the
    answer with `from_json` as well.

    Raises:
        InvalidValue: The type cannot be stored as JSON.
    """
    return _closed(_without_backtracking(_shape(hint).schema(())))


def return_hint(function: Callable[..., Any]) -> Any:
    """Return the type of a function's awaited result, or `Any` if it declares no type that can be stored."""
    inner = underlying(function)
    if not inspect.isfunction(inner) or inner.__code__.co_name == "<lambda>":
        return Any
    if inner not in _return_hints:
        try:
            namespace = closure_of(inner)
            hint = awaited(evaluate(annotations_of(inner).get("return", Any), inner, namespace))
            shape_of(hint, namespace)
        except Exception:  # evaluating an annotation can raise anything
            hint = Any
        is_open = hint is object or type(hint).__name__ == "TypeVar" or _has_variables(hint)
        _return_hints[inner] = Any if is_open else hint
    return _return_hints[inner]


def fingerprint(value: object) -> tuple[str, list[object]]:
    """Hash a value. The hash is the same in every process, and after a round trip through JSON.

    Returns:
        The hash in hex, and the objects inside the value that cannot be encoded, such as clients and secrets.
        For these objects, only the type's name is hashed.
    """
    opaque: list[object] = []
    text = msgspec.json.encode(_outline(value, opaque, set()))
    return hashlib.sha256(text).hexdigest(), opaque


def is_same_json(value: object, copy: object) -> bool:
    """Return True if two values consist only of JSON's types, and even their keys have the same order."""
    try:
        is_same_text = msgspec.json.encode(value) == msgspec.json.encode(copy)
    except (TypeError, ValueError, RecursionError):
        return False
    return is_same_text and _is_json(value) and _is_json(copy) and value == copy


def equals(value: Any, copy: Any) -> bool:
    """Return True if a value without members equals its copy."""
    # Equal times can have different offsets, and NaN is a decimal that does not equal itself.
    return _equals(value, copy) or repr(value) == repr(copy)


def without_type_arguments(kind: type) -> type:
    """Return the class `Box` for Pydantic's class `Box[int]`, and any other class unchanged."""
    generic = getattr(kind, "__pydantic_generic_metadata__", None)
    return (generic and generic["origin"]) or kind


def _copy_if_json(value: object) -> Any:
    """Return a copy of a value that consists only of JSON's types, or None."""
    try:
        copy = msgspec.json.decode(msgspec.json.encode(value))
    except (TypeError, ValueError, RecursionError):
        return None
    return copy if _is_json(value) and copy == value else None


def _is_json(value: object) -> bool:
    """Return True if a value without cycles has only JSON's types. No Python code visits its items."""
    level = [value]
    while level and set(map(type, level)) <= _JSON_TYPES:
        level = gc.get_referents(*level)
    return not level


def _shape(hint: Any) -> Shape:
    try:
        return shape_of(hint)
    except NameError as error:
        raise InvalidValue(f"the type annotation uses an undefined name: {error}") from None


def _has_variables(hint: Any) -> bool:
    return not isinstance(hint, type) and bool(getattr(hint, "__parameters__", ()))


def _faithful_copy(value: object, data: Any, shape: Shape) -> Any:
    copy = decode(data, shape)
    try:
        _compare(value, copy)
    except RecursionError:
        raise InvalidValue("the data is nested too deeply for Python's recursion limit") from None
    return copy


def _compare(value: Any, copy: Any) -> None:
    """Raise `InvalidValue` at the first place where a copy differs from the original."""
    if value is copy:
        return
    if type(value) is not type(copy) and _family(value) is not _family(copy):
        raise InvalidValue(
            f"{type(value).__name__} would come back as {type(copy).__name__} after being stored as JSON. "
            "Use the exact class in the type annotation. If the annotation is a union, add a Literal field "
            "that tells its classes apart"
        )
    members = _members(value)
    if members is None:
        if not equals(value, copy):
            raise InvalidValue(
                "the value would come back changed after being stored as JSON. Check its type annotation, "
                "and any validators or serializers that modify it"
            )
        return
    copied = _members(copy) or {}
    for key in (*members, *copied.keys() - members.keys()):
        try:
            if key not in copied or key not in members:
                raise InvalidValue(
                    "this attribute or dict key would be lost or renamed when stored as JSON. Declare "
                    "attributes in their class, and annotate key types, as in dict[int, str]"
                )
            _compare(members[key], copied[key])
        except InvalidValue as error:
            raise error.inside(key) from None


def _equals(value: Any, copy: Any) -> bool:
    if hasattr(value, "isoformat"):
        return value.isoformat() == copy.isoformat()
    try:
        return bool(value == copy)
    except (TypeError, ValueError):  # an array compares item by item
        return plain_json(value) == plain_json(copy)


def _family(value: object) -> type:
    """Return the class of `value`, treating interchangeable classes alike. A tuple gives `list`.

    A value and its copy from a JSON round trip must give the same class.
    """
    kind = type(value)
    if kind in _SEQUENCES:
        return list
    if kind is bool:
        return bool
    for family, members in ((str, str), (float, int | float), (dict, Mapping), (set, Set)):
        if isinstance(value, members) and not isinstance(value, Enum):
            return family
    return bytes if kind is bytearray else without_type_arguments(kind)


def _members(value: Any) -> Mapping[Any, Any] | None:
    if isinstance(value, _SCALARS):
        return None
    if isinstance(value, _SEQUENCES):
        return dict(enumerate(value))
    fields = fields_of(value)
    if fields is None:
        return value if isinstance(value, Mapping) else None
    for name, item in (getattr(value, "__pydantic_private__", None) or {}).items():
        with suppress(InvalidValue):  # a private client or lock is not data
            fields[name] = plain_json(item)
    return fields


def _outline(value: Any, opaque: list[object], outer: set[int]) -> Any:
    """Convert a value to canonical JSON data for hashing, so that equal values give equal JSON.

    An object that cannot be encoded is represented only by a name. It is also appended to `opaque`, so that
    the caller can compare it directly. `outer` holds the ids of the enclosing containers, to detect cycles.
    """
    kind = type(value)
    if kind is str:
        return value if value.isascii() else value.encode(errors="backslashreplace").decode()
    if kind is int or kind is bool or value is None:
        return value
    if isinstance(value, float):
        return int(value) if value.is_integer() else {"float": float.__repr__(value)}
    if id(value) in outer:
        return {"cycle": None}
    outer.add(id(value))
    try:
        fields = fields_of(value)
        if fields is not None:
            return {"class": _family(value).__name__, "fields": _outline(fields, opaque, outer)}
        if isinstance(value, _SEQUENCES):
            return [_outline(item, opaque, outer) for item in value]
        if isinstance(value, Mapping | Set):
            items = value.items() if isinstance(value, Mapping) else value
            return {"unordered": sorted((_outline(item, opaque, outer) for item in items), key=repr)}
        with suppress(InvalidValue):
            return plain_json(value)
        opaque.append(value)
        is_named = isinstance(value, type) or inspect.isroutine(value)
        return {"opaque": getattr(value, "__name__", "") if is_named else kind.__name__}
    finally:
        outer.discard(id(value))


def _closed(schema: Any) -> Any:
    """Make `additionalProperties` default to false in every object schema that has `properties`."""
    if isinstance(schema, list):
        return [_closed(item) for item in schema]
    if not isinstance(schema, dict):
        return schema
    closed = {key: _closed(part) if key in _SUBSCHEMAS else part for key, part in schema.items()}
    if "properties" in schema:
        closed["properties"] = {name: _closed(part) for name, part in schema["properties"].items()}
        closed.setdefault("additionalProperties", False)
    return closed


def _without_backtracking(schema: Any) -> Any:
    """Remove each regex `pattern` that uses lookahead or lookbehind from a JSON Schema.

    The store validates answers against the schema, and its regex engine does not support these features.
    """
    if isinstance(schema, list):
        return [_without_backtracking(item) for item in schema]
    if not isinstance(schema, dict):
        return schema
    pattern = schema.get("pattern")
    unsupported = isinstance(pattern, str) and any(part in pattern for part in ("(?=", "(?!", "(?<=", "(?<!"))
    return {
        key: _without_backtracking(item)
        for key, item in schema.items()
        if key != "pattern" or not unsupported
    }
