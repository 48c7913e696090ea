"""Validate the input that resumes a waiting task, or the answer to a question, against a JSON Schema.

Workers supply the schemas, so the cost of validation must be bounded by schema size times input size.
Patterns use a regex engine without backtracking. References and the `unevaluated*` keywords are rejected,
because their cost multiplies with each level of nesting.

Why: docs/decisions/json.md#input-schemas-have-bounded-cost
"""

from __future__ import annotations

from typing import Any

import msgspec

from tessera.core.errors import InvalidRequest
from tessera.core.limits import DETAIL_CHARS_MAX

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


def validate_schema(schema: str, where: str = "input_schema") -> None:
    """Raise `InvalidRequest` if a JSON Schema is invalid or could be too expensive to evaluate."""
    names = _names(msgspec.json.decode(schema))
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


def _explained(error: Any, schema: Any) -> str:
    """Return a violation's path and reason. For a union, explain the alternative that fits best."""
    while branches := [errors for errors in getattr(error.kind, "context", ()) if errors]:
        if error.schema_path[-1] == "oneOf" and len(branches) < len(error.kind.context):
            break  # several alternatives match
        depth = len(error.instance_path)
        fitting = [
            errors
            for errors in branches
            if not any(len(each.instance_path) == depth and each.schema_path[-1] == "type" for each in errors)
        ]
        if not fitting:
            reasons = dict.fromkeys(errors[0].message + _fields(errors[0], schema) for errors in branches)
            return f"{_path(error.instance_path)}: {', and '.join(reasons)}"
        error = min(fitting, key=len)[0]
    return f"{_path(error.instance_path)}: {error.message}{_fields(error, schema)}"


def _fields(error: Any, schema: Any) -> str:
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
    return _template(None if schema is None else msgspec.json.decode(schema), 0)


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


def _names(schema: object) -> set[str]:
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
