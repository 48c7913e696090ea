"""What every model is made of: its rules, the kinds of field they share, and the strict decoder."""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from operator import is_
from typing import TYPE_CHECKING, Annotated, Any, Literal, TypeVar

import msgspec
from msgspec import Meta, Raw, Struct, structs

from tessera.core import limits, names
from tessera.core.canonical_json import on_new_stack
from tessera.core.errors import InvalidRequest

Name = Annotated[str, Meta(pattern=names.NAME_PATTERN)]
NameOrAll = Annotated[str, Meta(pattern=names.NAME_OR_ALL_PATTERN)]
TaskId = Annotated[str, Meta(pattern=names.TASK_ID_PATTERN)]
WorkspaceId = Annotated[str, Meta(pattern=names.WORKSPACE_PATTERN)]
KnownId = Annotated[str, Meta(min_length=1, max_length=128)]  # names a task that exists, or does not
IdempotencyKey = Annotated[str, Meta(pattern=names.IDEMPOTENCY_KEY_PATTERN)]
Worker = Annotated[str, Meta(min_length=1, max_length=limits.WORKER_CHARS_MAX)]
Token = Annotated[int, Meta(ge=1, le=limits.INTEGER_MAX)]
Priority = Annotated[int, Meta(ge=-limits.PRIORITY_MAX, le=limits.PRIORITY_MAX)]
EffectClass = Literal["read", "write-internal", "write-repo", "public"]
Scope = Literal["admin", "store", "agent:runtime"]
Dependencies = Annotated[list[TaskId], Meta(max_length=limits.DEPENDENCIES_PER_TASK_MAX)]
Delay = Annotated[float, Meta(ge=0, le=limits.DELAY_SECONDS_MAX)]
Expiry = Annotated[float, Meta(ge=0, le=limits.EXPIRY_SECONDS_MAX)]
Wait = Annotated[float, Meta(ge=0, le=limits.WAIT_SECONDS_MAX)]
Reason = Annotated[str, Meta(max_length=limits.REASON_BYTES_MAX)]
State = Literal["ready", "leased", "waiting", "done", "dead", "cancelled"]
Limit = Annotated[int, Meta(ge=1, le=limits.PAGE_MAX)]
AfterId = Annotated[str, Meta(max_length=128)]  # of the last thing of the page before; empty: from the start
After = Annotated[int, Meta(ge=0, le=limits.INTEGER_MAX)]  # a cursor that is a number
Slice = Annotated[int, Meta(ge=1, le=limits.SLICE_BYTES_MAX)]  # of a text: how many bytes
Key = Annotated[str, Meta(pattern=names.KEY_PATTERN)]  # of a record or an object
Resource = Annotated[str, Meta(pattern=names.RESOURCE_PATTERN)]
ResourceOrAll = Annotated[str, Meta(pattern=names.RESOURCES_PATTERN)]
Resources = Annotated[list[Resource], Meta(max_length=limits.RESOURCES_PER_TASK_MAX)]
Prefix = Annotated[str, Meta(max_length=256)]
Version = Annotated[int, Meta(ge=1, le=limits.INTEGER_MAX)]

# A document stays raw JSON inside; the library shows its value.
if TYPE_CHECKING:
    Document = Any
else:
    Document = Raw

NULL = Raw(b"null")

# What no text of a request keeps, whatever the engine. PostgreSQL has no U+0000 in a text; with U+FDD0, which
# is no character, begins there what came from another engine with U+0000 in it.
_LEFT_OUT = str.maketrans("", "", "\0\ufdd0")


class Model(Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    """A model. Of a request, a field that it does not have is refused."""


class Answer(Model, frozen=True, forbid_unknown_fields=False):
    """An answer: a client passes over fields that a newer service adds."""


AnyModel = TypeVar("AnyModel", bound=Model)


def decode(document: bytes, model: type[AnyModel], elsewhere: Collection[str] = ()) -> AnyModel:
    """A request from JSON, or `invalid_request` with the field's path. What was sent is never echoed. Of
    fields that a door takes `elsewhere` than in the document no refusal says that they belong into it.
    """
    try:
        try:
            found = msgspec.json.decode(document, type=model)
        except RecursionError:
            found = on_new_stack(partial(msgspec.json.decode, document, type=model))
    except RecursionError as error:
        raise InvalidRequest("nested too deeply") from error
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        from tessera.core.decoding_errors import expected, lone_surrogate  # here, for most requests are right

        said = lone_surrogate(error, document) or _said(*expected(error, model, elsewhere=elsewhere))
        raise InvalidRequest(said) from error
    # One byte is found much sooner than several, and most documents have neither of the first ones.
    has_escape = 0x5C in document and b"\\u" in document
    has_fdd0 = 0xEF in document and b"\xef\xb7\x90" in document
    return _kept(found) if has_escape or has_fdd0 else found


def convert(fields: dict[str, str], model: type[AnyModel]) -> AnyModel:
    """A request from the strings of a path and a query, or `invalid_request` with the field's name. An empty
    `after` is the start of every list, as if it were left out: of those whose cursors are numbers too.
    """
    if fields.get("after") == "":
        fields = {name: value for name, value in fields.items() if name != "after"}
    try:
        return _kept(msgspec.convert(fields, type=model, strict=False))
    except msgspec.MsgspecError as error:
        from tessera.core.decoding_errors import expected

        raise InvalidRequest(_said(*expected(error, model, of_text=True))) from error


def _kept(value: Any) -> Any:
    """A request whose texts every engine keeps as they are. What a program has printed may hold U+0000, and
    its failure is reported all the same. Documents have it as an escape, and stay as they are.
    """
    if isinstance(value, str):
        kept = value.translate(_LEFT_OUT)
        return value if kept == value else kept or "?"  # what may not be empty does not become so
    if isinstance(value, Struct):
        fields = {name: getattr(value, name) for name in value.__struct_fields__}
        changed = {name: kept for name, field in fields.items() if (kept := _kept(field)) is not field}
        return structs.replace(value, **changed) if changed else value
    if isinstance(value, list):
        items = [_kept(item) for item in value]
        return value if all(map(is_, items, value)) else items
    return value


def _said(detail: str, path: str) -> str:
    """The field first, then what was expected of it."""
    if path:
        detail = f"{path}: {detail[0].lower()}{detail[1:]}"
    return detail[: limits.DETAIL_CHARS_MAX]


class Nothing(Model, frozen=True):
    """A request without fields."""


class ListNames(Model, frozen=True):
    """Which names or ids to list, in byte order; `after` is the last one of the page before."""

    limit: Limit = limits.PAGE_DEFAULT
    after: Prefix | None = None
