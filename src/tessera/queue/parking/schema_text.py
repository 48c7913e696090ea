"""Normalize a JSON Schema for storage. Workers attach such schemas to the questions they ask.

The stored text is canonical JSON, except that `properties` keep their order, which is the order of a form's
fields. Tessera's validator does not support `$ref`, but Pydantic and msgspec generate it, so references to
`$defs` are inlined here.

Why: docs/decisions/json.md#input-schemas-have-bounded-cost
"""

from __future__ import annotations

from typing import Any, Final

import msgspec
from msgspec import Raw

from tessera.core.canonical_json import canonical
from tessera.core.errors import InvalidRequest
from tessera.core.models import optional_document

INPUT_SCHEMA_BYTES_MAX: Final = 8 << 10
_DEFINITIONS: Final = "#/$defs/"
_LEVELS_MAX: Final = 40
_ANNOTATIONS: Final = frozenset({"$ref", "title", "description", "default", "examples", "deprecated"})
# Pydantic's pattern for `Decimal` needs lookahead. The second pattern matches decimal numbers without it.
_DECIMAL: Final = (r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$", r"^[+-]?(\d+\.?\d*|\.\d+)$")


def stored_text(document: Raw, where: str) -> str | None:
    """Return the text to store for a schema, or None if it is null. Raise `InvalidRequest` if too large."""
    text = optional_document(document, where, INPUT_SCHEMA_BYTES_MAX)
    if text is None or not any(word in text for word in ('"properties"', '"$defs"', "(?!")):
        return text
    try:
        schema = _inlined(msgspec.json.decode(document), where)
    except RecursionError:
        return text
    text = canonical(msgspec.json.encode(schema), where, INPUT_SCHEMA_BYTES_MAX)
    return bytes(_ordered(Raw(text.encode()), schema, _LEVELS_MAX)).decode()


def are_equal(first: str, second: str) -> bool:
    """Return True if two stored schemas differ at most in the order of their properties."""
    return len({canonical(text.encode(), "schema", INPUT_SCHEMA_BYTES_MAX) for text in (first, second)}) == 1


def _inlined(schema: Any, where: str) -> Any:
    """Return `schema` with each `$ref` to `$defs` replaced by the definition that it points to.

    Recursive and external references are left in place, and are rejected later by validation.
    """
    definitions = schema.get("$defs") if isinstance(schema, dict) else None
    definitions = definitions if isinstance(definitions, dict) else {}
    used: set[str] = set()
    values_left = INPUT_SCHEMA_BYTES_MAX

    def copy(part: Any, outer: tuple[str, ...]) -> Any:
        nonlocal values_left
        values_left = values_left - 1
        if values_left < 0:
            raise InvalidRequest(
                f"{where}: the schema is too large once each `$ref` is replaced by its definition"
            )
        if isinstance(part, list):
            return [copy(item, outer) for item in part]
        if not isinstance(part, dict):
            return part
        result = {key: copy(item, outer) for key, item in part.items()}
        if result.get("pattern") == _DECIMAL[0]:
            result["pattern"] = _DECIMAL[1]
        name = str(part.get("$ref")).removeprefix(_DEFINITIONS)
        if part.get("$ref") != _DEFINITIONS + name or name not in definitions or name in outer:
            return result
        used.add(name)
        del result["$ref"]
        target = copy(definitions[name], (*outer, name))
        if isinstance(target, dict) and part.keys() <= _ANNOTATIONS:
            return target | result
        return {"allOf": [target, result]}

    if not definitions:
        return copy(schema, ())
    inlined = copy({key: part for key, part in schema.items() if key != "$defs"}, ())
    return inlined if used else schema


def _ordered(text: Raw, original: Any, levels: int, *, keeps_order: bool = False) -> Raw:
    """Rearrange canonical JSON so that each `properties` object has the order that it has in `original`."""
    if levels and isinstance(original, list):
        items = zip(msgspec.json.decode(text, type=list[Raw]), original, strict=True)
        return Raw(msgspec.json.encode([_ordered(*pair, levels - 1) for pair in items]))
    if not levels or not isinstance(original, dict):
        return text
    parts = msgspec.json.decode(text, type=dict[str, Raw])
    arranged = {
        key: _ordered(
            parts[key], original[key], levels - 1, keeps_order=key == "properties" and not keeps_order
        )
        for key in (original if keeps_order else parts)
    }
    return Raw(msgspec.json.encode(arranged))
