"""Build JSON Schemas for MCP tools. The schemas are kept small to save LLM tokens.

For example, input schemas leave out `null`, although it is accepted for any optional argument. Output schemas
do list `null` wherever it can occur.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final

from msgspec import NODEFAULT, Struct, inspect

from tessera.core.models import Model

Schema = dict[str, Any]

_LOOK_AHEAD: Final = r"(?!\n)"  # needed for Python's `$`, but unsupported by some schema validators
# Some clients send an argument without a type as a string. Some model APIs require `items` for any array.
_ANY_JSON: Final = {"type": ["object", "array", "string", "number", "boolean", "null"], "items": {}}


def input_schema(
    model: type[Model],
    texts: Mapping[str, str],
    required: frozenset[str],
    hidden: Collection[str] = (),
) -> Schema:
    """Return a tool's input schema, built from the request `model`.

    `texts` holds descriptions, keyed by field name. `required` names fields that the tool requires although
    the model does not. `hidden` names the fields that the tool does not offer.
    """
    return _Writer(texts, required, hidden, is_input=True).object(model)


def output_schema(model: type[Struct]) -> Schema:
    """Return a tool's output schema. A lease has no `handover`, for which a model cannot ask."""
    return _Writer({}, frozenset(), ("handover",), is_input=False).object(model)


def tagged_output_schema(models: Collection[type[Struct]]) -> Schema:
    """Return one object schema for responses that differ in `status`, because MCP allows no union there."""
    properties = {"status": {"enum": [model.__struct_config__.tag for model in models]}}
    for model in models:
        properties |= output_schema(model)["properties"]
    return {"type": "object", "properties": properties, "required": ["status"], "additionalProperties": False}


def shortened(schema: Schema, offered: Collection[str] | None = None, where: str = "") -> Schema:
    """Reduce a schema to names, types and descriptions, dropping constraints such as `maximum`.

    For an input schema, `offered` lists the fields to keep, and the result allows no others. For an output
    schema, omit `offered`. The result then allows additional properties, so that fields can be added later.
    """
    short: Schema = {name: schema[name] for name in ("type", "description", "enum") if name in schema}
    if "enum" in schema:
        short["type"] = "string"  # clients guess when the type is missing
    if "anyOf" in schema:
        short = shortened(schema["anyOf"][0], offered, where)
        return {**short, "type": [short["type"], "null"]} if "type" in short else short
    if "items" in schema:
        short["items"] = shortened(schema["items"], offered, where)
    if "properties" in schema:
        properties = {
            name: shortened(field, offered, f"{where}{name}.")
            for name, field in schema["properties"].items()
            if offered is None or f"{where}{name}" in offered
        }
        short["properties"] = properties
        if offered is not None:
            short["required"] = [name for name in schema.get("required", ()) if name in properties]
            short["additionalProperties"] = False
    return short


class _Writer(Struct, frozen=True):
    """A builder for one JSON Schema."""

    texts: Mapping[str, str]
    required: frozenset[str]
    hidden: Collection[str]
    is_input: bool

    def object(self, model: type[Any], where: str = "") -> Schema:
        """Return a struct's schema, with nested types inlined.

        For a nested struct, `where` is the dotted path that leads to it, such as "children.".
        """
        info = inspect.type_info(model)
        assert isinstance(info, inspect.StructType)
        properties = {}
        fields = [field for field in info.fields if field.name not in self.hidden]
        for field in fields:
            path = where + field.encode_name
            properties[field.encode_name] = schema = self._of(field.type, f"{path}.")
            if text := self.texts.get(path):
                schema["description"] = text
            if self.is_input and isinstance(field.default, str | int | float) and field.default:
                schema["default"] = field.default  # empty, null and zero defaults are implied
        result = {"type": "object", "properties": properties, "additionalProperties": False}
        required = [field.encode_name for field in fields if self._is_required(field)]
        return {**result, "required": required} if required else result

    def _is_required(self, field: inspect.Field) -> bool:
        if self.is_input:
            return field.required or field.encode_name in self.required
        may_be_unset = (
            field.default is NODEFAULT and field.default_factory is NODEFAULT and not field.required
        )
        return not may_be_unset  # msgspec reports no default for UNSET; all other fields are always present

    def _of(self, kind: inspect.Type, where: str) -> Schema:
        match kind:
            case inspect.UnionType():
                return self._union(kind, where)
            case inspect.StructType():
                return self.object(kind.cls, where)
            case inspect.DictType():
                return {"type": "object"}
            case inspect.ListType():
                return {"type": "array", "items": self._of(kind.item_type, where), **bounds(kind)}
            case inspect.LiteralType():
                return {"enum": list(kind.values)}
            case inspect.StrType():
                return {"type": "string", **bounds(kind)}
            case inspect.BoolType():
                return {"type": "boolean"}
            case inspect.IntType() | inspect.FloatType():
                name = "integer" if isinstance(kind, inspect.IntType) else "number"
                return {"type": name, **bounds(kind)}
            case inspect.RawType() | inspect.AnyType():
                if not self.is_input:
                    return {}
                # `where` ends with the field's name and a dot. A task's input (`brief`) must be an object.
                return {"type": "object"} if where.split(".")[-2] == "brief" else dict(_ANY_JSON)
        raise TypeError(f"cannot convert the field type {kind} to a JSON Schema")

    def _union(self, kind: inspect.UnionType, where: str) -> Schema:
        kinds = [member for member in kind.types if not isinstance(member, inspect.NoneType)]
        (only,) = kinds
        schema = self._of(only, where)
        if self.is_input or not any(isinstance(member, inspect.NoneType) for member in kind.types):
            return schema
        return {"anyOf": [schema, {"type": "null"}]}


def bounds(kind: inspect.ListType | inspect.StrType | inspect.IntType | inspect.FloatType) -> Schema:
    """Return the constraints of a list, string or number as JSON Schema keywords."""
    match kind:
        case inspect.ListType():
            return _given(minItems=kind.min_length or None, maxItems=kind.max_length)
        case inspect.StrType():
            pattern = kind.pattern and kind.pattern.removesuffix(_LOOK_AHEAD)
            return _given(minLength=kind.min_length, maxLength=kind.max_length, pattern=pattern)
    return _given(minimum=kind.ge, maximum=kind.le, exclusiveMinimum=kind.gt)


def _given(**limits: Any) -> Schema:
    return {name: limit for name, limit in limits.items() if limit is not None}
