"""The JSON Schemas that workers attach to questions: store them, and validate answers against them.

Workers supply the schemas, so the cost of validation must be bounded by schema size times input size.
Patterns use a regex engine without backtracking. References and the `unevaluated*` keywords are rejected,
because their cost multiplies with each level of nesting.

The stored text is canonical JSON, except that `properties` keep their order, which is the order of a form's
fields. Tessera's validator does not support `$ref`, but Pydantic and msgspec generate it, so references to
`$defs` are inlined here.

Why: docs/decisions/json.md#input-schemas-have-bounded-cost
"""

from __future__ import annotations

import unicodedata
from typing import Any, Final

import msgspec
from msgspec import Raw

from tessera.core.canonical_json import canonical
from tessera.core.errors import InvalidRequest
from tessera.core.limits import DETAIL_CHARS_MAX
from tessera.core.models import optional_document

# Size limits of a template.
_CHOICES_SHOWN = 4
_FIELDS_SHOWN = 6
_LEVELS_SHOWN = 2
_SHAPES = ("const", "enum", "properties", "type")  # the keywords from which a template is built
_REFERENCES = frozenset({"$ref", "$dynamicRef", "$recursiveRef"})
_UNEVALUATED = frozenset({"unevaluatedItems", "unevaluatedProperties"})
_CLEARER_MESSAGES: dict[str | int, str] = {  # replacements for unhelpful validator messages
    "type": "must be one of string, number, integer, boolean, array, object, null",
    "pattern": "must be a valid regular expression without lookaround or backreferences",
}
INPUT_SCHEMA_BYTES_MAX: Final = 8 << 10
_DEFINITIONS: Final = "#/$defs/"
_LEVELS_MAX: Final = 40
_ANNOTATIONS: Final = frozenset({"$ref", "title", "description", "default", "examples", "deprecated"})
# Pydantic's pattern for `Decimal` needs lookahead. The second pattern matches decimal numbers without it.
_PYDANTIC_DECIMAL: Final = r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$"
_PLAIN_DECIMAL: Final = r"^[+-]?(\d+\.?\d*|\.\d+)$"


def validate_schema(schema: str, where: str = "input_schema") -> None:
    """Raise `InvalidRequest` if a JSON Schema is invalid or could be too expensive to evaluate."""
    names = _all_keys(msgspec.json.decode(schema))
    if not _REFERENCES.isdisjoint(names):
        raise InvalidRequest(f"{where}: references are not allowed; replace each `$ref` with its target")
    if not _UNEVALUATED.isdisjoint(names):
        raise InvalidRequest(
            f"{where}: unevaluatedProperties and unevaluatedItems are not allowed; "
            "use additionalProperties or items"
        )
    _validator(schema, where)


def validate_input(document: str, schema: str, where: str = "input") -> None:
    """Validate a JSON document against a schema.

    On failure, raise `InvalidRequest` with the path of the first violation.
    """
    try:
        error = next(_validator(schema).iter_errors(msgspec.json.decode(document)), None)
    except ValueError as cause:
        raise InvalidRequest(f"{where}: nested too deeply to validate") from cause
    if error is not None:
        raise InvalidRequest(f"{where}{_explained(error, msgspec.json.decode(schema))}"[:DETAIL_CHARS_MAX])


def refuse_blank(document: str, schema: str | None, where: str) -> None:
    """Raise `InvalidRequest` if an answer is blank text, unless its schema offers that.

    It would resume a task, and perhaps pay an agent, without telling it anything.
    """
    if document.startswith('"') and is_blank(text := msgspec.json.decode(document)):
        offers = msgspec.json.decode(schema or "{}")
        if not isinstance(offers, dict) or text not in _offered(offers):
            raise InvalidRequest(f"{where}: must not be blank; write an answer, or cancel the task")


def is_blank(text: str) -> bool:
    """Return True if text has only spaces and invisible characters."""
    return all(each.isspace() or unicodedata.category(each) in ("Cc", "Cf") for each in text)


def _offered(schema: dict[str, Any]) -> list[Any]:
    """Return the values that a schema or one of its alternatives names."""
    branches = (each for key in ("anyOf", "oneOf") for each in schema.get(key, ()) if isinstance(each, dict))
    named = [schema.get("const"), schema.get("default"), *schema.get("enum", ())]
    return named + [value for branch in branches for value in _offered(branch)]


def _explained(error: Any, schema: Any) -> str:
    """Return a violation's path and reason. For a union, explain the alternative that fits best."""
    while branches := [errors for errors in getattr(error.kind, "context", ()) if errors]:
        if error.schema_path[-1] == "oneOf" and len(branches) < len(error.kind.context):
            break  # several alternatives match
        depth = len(error.instance_path)
        fitting = [
            errors
            for errors in branches
            if not any(
                len(violation.instance_path) == depth and violation.schema_path[-1] == "type"
                for violation in errors
            )
        ]
        if not fitting:
            reasons = dict.fromkeys(
                errors[0].message + _fields_hint(errors[0], schema) for errors in branches
            )
            return f"{_path(error.instance_path)}: {', and '.join(reasons)}"
        error = min(fitting, key=len)[0]
    return f"{_path(error.instance_path)}: {error.message}{_fields_hint(error, schema)}"


def _fields_hint(error: Any, schema: Any) -> str:
    """Return a hint that lists an object's expected fields, to append to a validation error.

    Return an empty string unless `error` is about a wrong type, a missing field or an unknown field.
    """
    if not error.schema_path or error.schema_path[-1] not in ("type", "required", "additionalProperties"):
        return ""
    try:
        for step in error.schema_path[:-1]:
            schema = schema[step if isinstance(schema, list) else str(step)]
        required = schema.get("required", ())
        names = [name if name in required else f"{name} (optional)" for name in schema["properties"]]
    except (LookupError, TypeError, AttributeError):  # the schema lists no fields there
        return ""
    return f"; the fields are {', '.join(names)}" if names else ""


def is_absent(schema: object) -> bool:
    """Return True if a decoded JSON Schema is effectively empty: None, or only a `$comment`."""
    return schema is None or (isinstance(schema, dict) and schema.keys() == {"$comment"})


def template(schema: str | None) -> str:
    """Return a fill-in template for an answer that matches a schema.

    In the template, `…` marks a value to fill in and `|` separates alternatives. Objects show their first
    few fields, starting with the required ones.
    """
    return _template(None if schema is None else msgspec.json.decode(schema), depth=0)


def _template(schema: Any, depth: int) -> str:
    schema = schema if isinstance(schema, dict) else {}
    while (
        isinstance(branches := schema.get("anyOf"), list) and branches and schema.keys().isdisjoint(_SHAPES)
    ):
        schema = branches[0] if isinstance(branches[0], dict) else {}
    choices = [schema["const"]] if "const" in schema else schema.get("enum")
    if isinstance(choices, list) and choices:
        return "|".join(msgspec.json.encode(choice).decode() for choice in choices[:_CHOICES_SHOWN])
    fields = schema.get("properties")
    kind = schema.get("type")
    if kind == "boolean":
        return "true|false"
    if kind == "object" or (kind is None and isinstance(fields, dict)):
        fields = fields if isinstance(fields, dict) and depth < _LEVELS_SHOWN else {}
        shown = list(
            dict.fromkeys([*(name for name in schema.get("required", []) if name in fields), *fields])
        )
        parts = [
            f"{msgspec.json.encode(name).decode()}: {_template(fields[name], depth + 1)}"
            for name in shown[:_FIELDS_SHOWN]
        ]
        return f"{{{', '.join(parts) or '…'}}}"
    if kind == "array":
        return f"[{_template(schema.get('items'), depth + 1) if depth < _LEVELS_SHOWN else '…'}]"
    return "…" if kind in ("integer", "number") else '"…"'


def _path(steps: list[str | int]) -> str:
    return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in steps)


def _all_keys(schema: object) -> set[str]:
    """Return every object key in a schema.

    The search uses no recursion, so deep nesting cannot overflow the stack.
    """
    names: set[str] = set()
    pending = [schema]
    while pending:
        part = pending.pop()
        if isinstance(part, dict):
            names.update(part)
            pending.extend(part.values())
        elif isinstance(part, list):
            pending.extend(part)
    return names


def _validator(schema: str, where: str = "input_schema") -> Any:
    # Imported lazily: only parks with a schema need it, and it doubles a command's start-up time.
    import jsonschema_rs

    try:
        return jsonschema_rs.validator_for(
            msgspec.json.decode(schema),
            offline=True,
            pattern_options=jsonschema_rs.RegexOptions(),
            mask="the value",
        )
    except ValueError as error:
        steps = list(getattr(error, "instance_path", ()))
        message = _CLEARER_MESSAGES.get(steps[-1] if steps else "", str(error).splitlines()[0])
        raise InvalidRequest(f"{where}{_path(steps)}: {message}"[:DETAIL_CHARS_MAX]) from error


def stored_text(document: Raw, where: str) -> str | None:
    """Return the text to store for a schema, or None if it is null. Raise `InvalidRequest` if too large."""
    text = optional_document(document, where, INPUT_SCHEMA_BYTES_MAX)
    # Only schemas with properties, definitions or a lookahead pattern are rewritten.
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
        if result.get("pattern") == _PYDANTIC_DECIMAL:
            result["pattern"] = _PLAIN_DECIMAL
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
