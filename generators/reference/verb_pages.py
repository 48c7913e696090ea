"""Generate the reference pages on operations and responses from `OPERATIONS`, the models and docstrings."""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterator, Mapping
from typing import Annotated, Any, get_args, get_origin

import msgspec

from generators.docstrings import parse, sections, signature
from generators.writing import NOTE, table
from tessera import models
from tessera.api.operations import OPERATIONS, Row
from tessera.core import names
from tessera.core.models import initial_values
from tessera.library import Tessera
from tessera.server.openapi.field_texts import FIELDS, text_of

_LITE_DEFAULTS = {"lease_seconds": None, "accounts": [], "role_ids": [], "capabilities": [], "active": True}
FORMS = {
    names.NAME_PATTERN: "name",
    names.NAME_OR_ALL_PATTERN: "name or `*`",
    names.TASK_ID_PATTERN: "task id",
    names.KEY_PATTERN: "record or object key",
    names.RESOURCE_PATTERN: "resource",
    names.RESOURCES_PATTERN: "resource, optionally ending in `*`",
    names.LABEL_KEY_PATTERN: "label key",
    names.LABEL_VALUE_PATTERN: "label value",
    names.SHA256_PATTERN: "SHA-256 in hex",
    names.STEP_KEY_PATTERN: "step key",
    names.STREAM_ID_PATTERN: "up to 40 letters, digits and `._-`",
    names.MEDIA_TYPE_PATTERN: "media type",
    names.ASCII_PATTERN: "ASCII text",
    names.IDEMPOTENCY_KEY_PATTERN: "idempotency key",
    names.CHANGE_PATTERN: "change id",
    names.TRACEPARENT_PATTERN: "W3C traceparent",
    names.WORKSPACE_PATTERN: "workspace id",
    names.AGENT_PATTERN: "agent id",
    names.ROLE_PATTERN: "role id",
    names.ENTITY_PATTERN: "topic or account",
}


def verbs() -> str:
    """Return the reference page of all operations."""
    parts = [
        "# Operations",
        NOTE,
        "Every operation of a store, as offered by the [Python API](python.md), the CLI and the",
        "[HTTP service](../guides/service.md). A value that is too long or out of range is rejected with",
        "`invalid_request`, which names the field. Durations are in seconds. Timestamps are RFC 3339 in UTC,",
        "with six fractional digits. Names, ids and keys have [fixed formats](#formats). To page through a",
        "list, set `after` to the previous page's `next` or to its last item; omit it for the first page.",
        "",
        table(
            ("Operation", "Command", "HTTP", "Permission"),
            [
                (f"[`{row.name}`](#{row.name})", f"`tessera {row.command}`", _http(row), row.needs)
                for row in OPERATIONS.values()
            ],
        ),
        "",
    ]
    for row in OPERATIONS.values():
        parts += _operation(row)
    return "\n".join(parts + _forms())


def _forms() -> list[str]:
    """Return the section on the formats of names and ids, worded as in error messages."""
    forms = [text[:1].upper() + text[1:] for text in names.FORMS.values()]
    return [
        "## Formats",
        "",
        *(f"- {form}." for form in forms),
        "",
        "Generated ids consist of a letter, `_` and a UUIDv7 in hex: `t_…` for a task, `k_…` for an API key",
        "and `u_…` for an upload. Result ids are `r_` followed by a number.",
        "",
        "In messages, an agent id is 1 to 255 printable ASCII characters without spaces, slashes or `..`.",
        "An agent address consists of dot-separated words of lower-case letters, digits and inner hyphens.",
        "",
    ]


def _http(row: Row) -> str:
    """Format an operation's HTTP route, with its success status unless that is 200."""
    if row.path is None:
        return ""
    return f"`{row.method} {row.path}`" + ("" if row.status == 200 else f" {row.status}")


def _operation(row: Row) -> list[str]:
    method = getattr(Tessera, row.name)
    docstring = parse(method)
    # The entries under `**keywords` would repeat the columns for the type and the default.
    descriptions = {
        name: text for name, text in docstring.args.items() if name in inspect.signature(method).parameters
    }
    fields = msgspec.structs.fields(row.request)
    lines = [f"## {row.name}", "", _doc(row.function), ""]
    if row.path is not None:
        lines += [f"**HTTP:** `{row.method} {row.path}`", ""]
    if row.tool is not None:
        wide = " in the `all` tool set" if row.tool == "wide" else ""
        lines += [f"Available as an [MCP tool](mcp.md){wide}.", ""]
    if fields:
        lines += [_fields(row, row.request, fields, descriptions), ""]
    for field in fields:
        part = _listed_model(field.type)
        if part is not None and part not in {other.request for other in OPERATIONS.values()}:
            lines += [
                f"Each {part.__name__} has:",
                "",
                _fields(row, part, msgspec.structs.fields(part), {}),
                "",
            ]
    if row.body == "bytes":
        lines += ["The request body is the content to store.", ""]
    if row.header is not None:
        required = "required " if row.needs_header else ""
        header = row.header.replace("_", "-").title()
        lines += [f"Over HTTP, `{row.header}` is sent as the {required}header `{header}`.", ""]
    lines += [_response(row), "", f"**Python:** `store.{row.name}{signature(method)}`", ""]
    return lines + sections(docstring, omit_args={field.name for field in fields})


def _response(row: Row) -> str:
    name = row.response.__name__
    link = f"**Response:** [`{name}`](answers.md#{name.lower()})"
    if row.response_body == "bytes":
        return f"{link}. Over HTTP, the body is the content and the other fields are headers."
    return link + (", or HTTP 204 if there is nothing yet." if row.waits else ".")


def answers() -> str:
    """Return the reference page of all response models, including nested ones."""
    wanted = list(dict.fromkeys(row.response for row in OPERATIONS.values()))
    models_of = {model.__name__: model for model in wanted}
    for model in wanted:  # the list grows during the loop
        for field in msgspec.structs.fields(model):
            for part in _models_in(field.type):
                if models_of.setdefault(part.__name__, part) is part and part not in wanted:
                    wanted.append(part)
    lines = [
        "# Responses",
        NOTE,
        "The responses of all [operations](verbs.md). In Python, fields are attributes, null is `None`, and",
        "JSON documents are decoded. A newer service may add fields.",
        "",
    ]
    known = re.compile(rf"\b({'|'.join(models_of)})\b")
    for name in sorted(models_of):
        lines += [f"## {name}", "", _doc(models_of[name]), ""]
        rows = [
            (f"`{field.name}`", known.sub(_link, _type(field.type)), _description(models_of[name], field))
            for field in msgspec.structs.fields(models_of[name])
        ]
        lines += [table(("Field", "Type", "Description"), rows), ""] if rows else []
    return "\n".join(lines)


def _link(name: re.Match[str]) -> str:
    return f"[{name[1]}](#{name[1].lower()})"


def _models_in(kind: Any) -> Iterator[type[models.Model]]:
    """Yield the models that occur in a type annotation."""
    if isinstance(kind, type) and get_origin(kind) is None and issubclass(kind, models.Model):
        yield kind
    for part in get_args(kind):
        yield from _models_in(part)


def _description(model: type[models.Model], field: msgspec.structs.FieldInfo) -> str:
    text = text_of(model, field.name)
    return f"{text} May be absent.".strip() if field.default is msgspec.UNSET else text


def _doc(thing: object) -> str:
    return " ".join((inspect.getdoc(thing) or "").split())


def _fields(
    row: Row,
    model: type[models.Model],
    fields: tuple[msgspec.structs.FieldInfo, ...],
    descriptions: Mapping[str, str],
) -> str:
    rows = [
        (
            f"`{field.name}`",
            _request_type(row, field),
            _default(row, field),
            descriptions.get(field.name) or text_of(model, field.name),
        )
        for field in fields
    ]
    return table(("Field", "Type", "Default", "Description"), rows)


def _request_type(row: Row, field: msgspec.structs.FieldInfo) -> str:
    """Describe a request field's type. Some documents must be objects, although their model type is `Raw`."""
    if field.type is models.Raw and field.name in FIELDS and FIELDS[field.name].is_object:
        return "JSON object" if field.required else "JSON object or null"
    kind = _type(field.type)
    return kind.removesuffix(" or null") if _is_required(row, field) else kind


def _is_required(row: Row, field: msgspec.structs.FieldInfo) -> bool:
    return field.required or (row.needs_header and field.name == row.header)


def _default(row: Row, field: msgspec.structs.FieldInfo) -> str:
    if _is_required(row, field):
        return "required"
    value = field.default if field.default is not msgspec.NODEFAULT else field.default_factory()  # type: Any
    if value is msgspec.UNSET:
        initial = initial_values(row.request) or _LITE_DEFAULTS
        if field.name not in initial:
            return "`null`"
        first = initial[field.name]
        return f"`{msgspec.json.encode(first).decode()}` on creation, otherwise unchanged"
    return f"`{msgspec.json.encode(value).decode()}`"


def _type(kind: Any) -> str:
    """Describe a type in words, based on its JSON Schema."""
    if kind is models.Raw:
        return "any JSON"
    if (model := _listed_model(kind)) is not None:
        return f"list of {model.__name__}{_bounds_of(kind)}"
    if get_args(kind)[1:] == (type(None),) and _listed_model(get_args(kind)[0]):
        return f"{_type(get_args(kind)[0])} or null"
    if (model := _model_or_problem(kind)) is not None:
        return f"list of {model.__name__} or problem document"
    (schema,), parts = msgspec.json.schema_components([kind])
    return _describe(schema, parts)


def _listed_model(kind: Any) -> type[models.Model] | None:
    """Return the item model of a list of models, or None for any other type."""
    kind = get_args(kind)[0] if get_origin(kind) is Annotated else kind
    part = get_args(kind)[0] if get_origin(kind) is list else None
    return part if isinstance(part, type) and issubclass(part, models.Model) else None


def _model_or_problem(kind: Any) -> type[models.Model] | None:
    """Return the item model of a list that mixes models and errors, for which msgspec has no schema."""
    options = get_args(get_args(kind)[0]) if get_origin(kind) is list else ()
    return options[0] if any(get_origin(option) is dict for option in options) else None


def _bounds_of(kind: Any) -> str:
    meta = next(iter(get_args(kind)[1:]), None)
    return "" if meta is None else f" ({meta.min_length or 0} to {meta.max_length:,})"


def _describe(schema: dict[str, Any], parts: dict[str, Any]) -> str:
    if "$ref" in schema:
        return schema["$ref"].rsplit("/", 1)[-1]
    if "anyOf" in schema:
        return " or ".join(_describe(option, parts) for option in schema["anyOf"])
    if "enum" in schema:
        return " · ".join(f"`{value}`" for value in schema["enum"])
    if schema.get("additionalProperties"):
        return f"{_describe(schema['additionalProperties'], parts)} by name"
    if "contentEncoding" in schema:
        return "bytes"
    if schema.get("type") == "array":
        return f"list of {_describe(schema['items'], parts)}{_bounds(schema, 'minItems', 'maxItems')}"
    bounds = _bounds(schema, "minimum", "maximum") or _bounds(schema, "minLength", "maxLength")
    if "pattern" in schema:
        return FORMS[schema["pattern"]]
    return f"{schema.get('type', 'any JSON')}{bounds}"


def _bounds(schema: dict[str, Any], low: str, high: str) -> str:
    if low not in schema and high not in schema:
        return ""
    return f" ({schema.get(low, 0)} to {schema[high]:,})" if high in schema else f" (from {schema[low]})"
