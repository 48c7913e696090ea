"""JSON Schemas for models, with example values.

Each schema is defined once, under the model's name, and referenced elsewhere. Examples come from
`field_texts`, or are derived from the schema.
"""

from __future__ import annotations

import re
from inspect import getdoc
from types import UnionType
from typing import Any, Final, get_args, get_origin

from msgspec import UNSET, inspect, structs

from tessera.core.models import Model
from tessera.mcp.tool_schemas import bounds
from tessera.server.openapi.field_texts import FIELDS, INFORMATIVE_FIELDS, text_of

Schema = dict[str, Any]
PROBLEM: Final = "Problem"
NULL: Final[Schema] = {"type": "null"}
# Fields that were added to released requests. Generators such as openapi-typescript make a field with a
# `default` mandatory, which would break existing callers. Their descriptions state the default instead.
_ADDED_FIELDS: Final = frozenset({"retry"})
_SAMPLE_STRINGS: Final = (
    "review",
    "ws_house",
    "agt_ann",
    "role_reviewer",
    "0.0.1002",
    "a-key",
    "t_1",
    "text/plain",
    "0" * 64,
    "00-" + "1" * 32 + "-" + "1" * 16 + "-01",
)
# Requests that need one of several fields, or whose example must be harmless to paste.
_EXAMPLE_REQUESTS: Final = {
    "EraseTasks": {"labels": {"tenant": "acme"}, "dry_run": True},
    "EraseRecords": {"store": "customers", "prefix": "acme:", "dry_run": True},
    "EraseObjects": {"bucket": "cases", "prefix": "acme:", "dry_run": True},
    "AdvanceChange": {"task_id": "t_1", "event": {"type": "redirected", "why": "Also add a test."}},
    "RemoveQueue": {"name": "review", "dry_run": True},
}


def pointer(name: str) -> Schema:
    """Return a `$ref` to a named schema."""
    return {"$ref": f"#/components/schemas/{name}"}


class Schemas:
    """A registry of the schemas used in the OpenAPI document."""

    def __init__(self) -> None:
        self.definitions: dict[str, Schema] = {}
        self._names: dict[tuple[type[Any], bool], str] = {}

    def for_request(self, model: type[Any], without: frozenset[str] = frozenset()) -> Schema:
        """Return a reference to a request schema that omits the fields in `without`.

        Fields with a default are optional.
        """
        if not without & set(model.__struct_fields__):
            return self._named(model, is_request=True)
        name = f"{model.__name__}Body"
        self.definitions[name] = self._object(model, is_request=True, without=without)
        return pointer(name)

    def for_response(self, models: list[type[Any]]) -> Schema:
        """Return a response schema in which every field is present, though it may be null.

        Several models become a union, in which the value of msgspec's tag field identifies the model.
        """
        schemas = [self._named(model, is_request=False) for model in models]
        if len(schemas) == 1:
            return schemas[0]
        tag = models[0].__struct_config__.tag_field
        mapping = {
            model.__struct_config__.tag: schema["$ref"] for model, schema in zip(models, schemas, strict=True)
        }
        return {"anyOf": schemas, "discriminator": {"propertyName": tag, "mapping": mapping}}

    def _named(self, model: type[Any], is_request: bool) -> Schema:
        if (model, is_request) not in self._names:
            # If a model is used both ways, its second schema needs another name.
            name = (
                model.__name__ if (model, not is_request) not in self._names else f"{model.__name__}Request"
            )
            self._names[model, is_request] = name
            self.definitions[name] = {}  # reserve its position before nested models are added
            self.definitions[name] = self._object(model, is_request)
        return pointer(self._names[model, is_request])

    def _object(self, model: type[Any], is_request: bool, without: frozenset[str] = frozenset()) -> Schema:
        properties = {}
        required = []
        config = model.__struct_config__
        if config.tag is not None:  # the discriminator of a union
            properties[config.tag_field] = {"type": "string", "const": config.tag}
            required.append(config.tag_field)
        for field in structs.fields(model):
            if field.encode_name in without:
                continue
            properties[field.encode_name] = self.field(model, field, is_request)
            if field.required or (not is_request and field.default is not UNSET):
                required.append(field.encode_name)
        return {
            "type": "object",
            "description": prose(model),
            "properties": properties,
            **({"required": required} if required else {}),
            **({"additionalProperties": False} if config.forbid_unknown_fields else {}),
        }

    def field(self, model: type[Any], field: structs.FieldInfo, is_request: bool) -> Schema:
        """Return a field's schema, including its description and default."""
        schema = self._of_annotation(field.type, is_request)
        doc = FIELDS.get(field.encode_name)
        if doc is not None and doc.is_object and not schema:
            is_optional = is_request and not field.required
            schema = {"type": ["object", "null"] if is_optional else "object", "additionalProperties": True}
        if text := text_of(model, field.encode_name):
            schema = {**schema, "description": text}
        if is_request and isinstance(field.default, str | int | float) and field.name not in _ADDED_FIELDS:
            schema = {**schema, "default": field.default}
        return schema

    def _of_annotation(self, annotation: Any, is_request: bool) -> Schema:
        item = get_args(annotation)[0] if get_origin(annotation) is list else None
        if isinstance(item, UnionType) and any(get_origin(member) is dict for member in get_args(item)):
            result, _ = get_args(item)  # a result or a problem document; msgspec cannot inspect this union
            return {"type": "array", "items": {"anyOf": [self._named(result, is_request), pointer(PROBLEM)]}}
        return self._of(inspect.type_info(annotation), is_request)

    def _of(self, kind: inspect.Type, is_request: bool) -> Schema:
        match kind:
            case inspect.UnionType():
                return self._union(kind, is_request)
            case inspect.StructType() if not issubclass(kind.cls, Model):  # such as the state of a change
                return {"type": "object"}
            case inspect.EnumType():
                return {"type": "string", "enum": [member.value for member in kind.cls]}
            case inspect.StructType():
                return self._named(kind.cls, is_request)
            case inspect.ListType():
                return {"type": "array", "items": self._of(kind.item_type, is_request), **bounds(kind)}
            case inspect.DictType():
                values = self._of(kind.value_type, is_request)
                return {"type": "object", **({"additionalProperties": values} if values else {})}
            case inspect.LiteralType():
                return {"type": "string", "enum": list(kind.values)}
            case inspect.StrType():
                return {"type": "string", **bounds(kind)}
            case inspect.BytesType():
                return {"type": "string", "contentEncoding": "base64"}
            case inspect.BoolType():
                return {"type": "boolean"}
            case inspect.IntType() | inspect.FloatType():
                name = "integer" if isinstance(kind, inspect.IntType) else "number"
                return {"type": name, **bounds(kind)}
            case inspect.RawType() | inspect.AnyType():
                return {}
        raise TypeError(f"cannot convert the field type {kind} to a JSON Schema")

    def _union(self, kind: inspect.UnionType, is_request: bool) -> Schema:
        kinds = [member for member in kind.types if not isinstance(member, inspect.NoneType)]
        schemas = [self._of(member, is_request) for member in kinds]
        schema = schemas[0] if schemas.count(schemas[0]) == len(schemas) else {"anyOf": schemas}
        return schema if len(kinds) == len(kind.types) else _nullable(schema)


def prose(thing: Any) -> str:
    """Return the docstring of a class or function as one line."""
    return " ".join((getdoc(thing) or "").split())


def _nullable(schema: Schema) -> Schema:
    """Return a schema that also allows null."""
    if isinstance(schema.get("type"), str) and "enum" not in schema:
        return {**schema, "type": [schema["type"], "null"]}
    return {"anyOf": [schema, NULL]}


class Examples:
    """A generator of example values for schemas, which may contain references."""

    def __init__(self, schemas: dict[str, Schema]) -> None:
        self._schemas = schemas

    def for_request(self, schema: Schema) -> Any:
        """Return an example request with the required fields and the most informative optional ones."""
        model = schema.get("$ref", "").rpartition("/")[2]
        return _EXAMPLE_REQUESTS.get(model) or self._of(schema, is_request=True)

    def for_response(self, schema: Schema) -> Any:
        """Return an example response with every field."""
        return self._of(schema, is_request=False)

    def field(self, name: str, schema: Schema, is_request: bool = True) -> Any:
        """Return an example value for the field `name`.

        A handwritten example is preferred, if there is one that fits `schema`. Otherwise an example is
        generated from `schema`.
        """
        doc = FIELDS.get(name)
        if doc is None or "const" in schema or not self._fits(doc.example, schema):
            return self._of(schema, is_request)
        return doc.example

    def _of(self, schema: Schema, is_request: bool) -> Any:
        if "$ref" in schema:
            return self._of(self._schemas[schema["$ref"].rsplit("/", 1)[-1]], is_request)
        if "anyOf" in schema:
            return None if NULL in schema["anyOf"] else self._of(schema["anyOf"][0], is_request)
        if "enum" in schema:
            return schema["enum"][0]
        if "const" in schema:
            return schema["const"]
        types = _types(schema)
        if "null" in types:
            return None
        match types:
            case ["object"]:
                return self._object(schema, is_request)
            case ["array"]:
                return [self._of(schema["items"], is_request)]
            case ["string"]:
                return _sample_string(schema)
            case ["integer" | "number"]:
                return schema.get("minimum", 1 if is_request else 0)
            case ["boolean"]:
                return True
        return {}

    def _object(self, schema: Schema, is_request: bool) -> Any:
        if "properties" not in schema:
            values = schema.get("additionalProperties")
            return {"review": self._of(values, is_request)} if values else {}
        required = set(schema.get("required", ()))
        return {
            name: self.field(name, subschema, is_request)
            for name, subschema in schema["properties"].items()
            if name in required or name in INFORMATIVE_FIELDS or not is_request
        }

    def _fits(self, value: Any, schema: Schema) -> bool:
        """Return True if a value has the schema's type. Object properties are not checked."""
        if "$ref" in schema:
            return False
        if "anyOf" in schema:
            return any(self._fits(value, subschema) for subschema in schema["anyOf"])
        if "enum" in schema:
            return value in schema["enum"]
        if isinstance(value, list) and "items" in schema:
            enough = len(value) >= schema.get("minItems", 0)
            return enough and all(self._fits(item, schema["items"]) for item in value)
        types = _types(schema)
        return not types or _type(value) in types or (_type(value) == "integer" and "number" in types)


def _sample_string(schema: Schema) -> str:
    """Return the first of `_SAMPLE_STRINGS` that matches the schema's pattern. Default: "…"."""
    if "pattern" not in schema:
        return "…"
    return next((form for form in _SAMPLE_STRINGS if re.search(schema["pattern"], form)), "…")


def _types(schema: Schema) -> list[str]:
    types = schema.get("type", [])
    return [types] if isinstance(types, str) else types


def _type(value: Any) -> str:
    names = {bool: "boolean", int: "integer", float: "number", str: "string", list: "array", dict: "object"}
    return names.get(type(value), "null")
