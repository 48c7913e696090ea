"""Base classes, shared field types and the strict decoder for request and response models."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from functools import cache, partial
from operator import is_
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal, TypeVar, get_args

import msgspec
from msgspec import Meta, Raw, Struct, structs

from tessera.core import limits, names
from tessera.core.canonical_json import call_on_fresh_stack, canonical
from tessera.core.errors import InvalidRequest
from tessera.core.limits import DAY_SECONDS
from tessera.core.text import label_text

EXPIRY_SECONDS_MAX: Final = 366 * DAY_SECONDS  # the longest time after which a task can be set to expire
SLICE_BYTES_MAX: Final = 64 << 10  # the part of a text returned in one response
Name = Annotated[str, Meta(pattern=names.NAME_PATTERN)]
NameOrAll = Annotated[str, Meta(pattern=names.NAME_OR_ALL_PATTERN)]
TaskId = Annotated[str, Meta(pattern=names.TASK_ID_PATTERN)]
WorkspaceId = Annotated[str, Meta(pattern=names.WORKSPACE_PATTERN)]
# a task id to look up; its format is not checked
KnownId = Annotated[str, Meta(min_length=1, max_length=128)]
IdempotencyKey = Annotated[str, Meta(pattern=names.IDEMPOTENCY_KEY_PATTERN)]
Worker = Annotated[str, Meta(min_length=1, max_length=limits.WORKER_CHARS_MAX)]
Token = Annotated[int, Meta(ge=1, le=limits.INTEGER_MAX)]
Priority = Annotated[int, Meta(ge=-limits.PRIORITY_MAX, le=limits.PRIORITY_MAX)]
EffectClass = Literal["read", "write-internal", "write-repo", "public"]
Scope = Literal["admin", "store", "agent:runtime", "delegate", "view"]
Dependencies = Annotated[list[TaskId], Meta(max_length=limits.DEPENDENCIES_PER_TASK_MAX)]
Delay = Annotated[float, Meta(ge=0, le=limits.DELAY_SECONDS_MAX)]
Expiry = Annotated[float, Meta(ge=0, le=EXPIRY_SECONDS_MAX)]
Wait = Annotated[float, Meta(ge=0, le=limits.WAIT_SECONDS_MAX)]
Reason = Annotated[str, Meta(max_length=limits.REASON_BYTES_MAX)]
State = Literal["ready", "leased", "waiting", "done", "dead", "cancelled"]
Limit = Annotated[int, Meta(ge=1, le=limits.PAGE_MAX)]
AfterId = Annotated[str, Meta(max_length=128)]  # last id of the previous page; empty for the first page
After = Annotated[int, Meta(ge=0, le=limits.INTEGER_MAX)]  # a numeric cursor
Slice = Annotated[int, Meta(ge=1, le=SLICE_BYTES_MAX)]  # the length of a text slice in bytes
Key = Annotated[str, Meta(pattern=names.KEY_PATTERN)]  # the key of a record or object
BudgetUsd = Annotated[float, Meta(gt=0, le=limits.INTEGER_MAX)]
BudgetTokens = Annotated[int, Meta(ge=1, le=limits.INTEGER_MAX)]
Resource = Annotated[str, Meta(pattern=names.RESOURCE_PATTERN)]
ResourceOrAll = Annotated[str, Meta(pattern=names.RESOURCES_PATTERN)]
Resources = Annotated[list[Resource], Meta(max_length=limits.RESOURCES_PER_TASK_MAX)]
LabelKey = Annotated[str, Meta(pattern=names.LABEL_KEY_PATTERN)]
LabelValue = Annotated[str, Meta(pattern=names.LABEL_VALUE_PATTERN)]
Labels = dict[LabelKey, LabelValue]  # `label_text.check_count` limits their number
Prefix = Annotated[str, Meta(max_length=256)]
Version = Annotated[int, Meta(ge=1, le=limits.INTEGER_MAX)]


# Documents are raw JSON internally. The library exposes them as decoded values.
if TYPE_CHECKING:
    Document = Any
else:
    Document = Raw

NULL = Raw(b"null")

# Characters removed from request strings on every engine. PostgreSQL cannot store U+0000 in text, and it uses
# the noncharacter U+FDD0 to mark text that contained U+0000 when it was migrated from another engine.
_STRIPPED_CHARACTERS = str.maketrans("", "", "\0\ufdd0")


class Model(Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    """The base class of all request and response structs. Decoding rejects unknown fields."""


class Answer(Model, frozen=True, forbid_unknown_fields=False):
    """The base class of response models. Decoding ignores unknown fields, which a newer service may add."""


class Listing(Answer, frozen=True):
    """The base class of pages whose items are in one list. A page is true even if it is empty."""

    __contains__ = None  # `task_id in page` would always be false

    def __iter__(self) -> Iterator[Any]:
        """Iterate over the items of this page only. For further items, pass its `next` as `after`."""
        return iter(next(field for field in structs.astuple(self) if isinstance(field, list)))


AnyModel = TypeVar("AnyModel", bound=Model)


class Nothing(Model, frozen=True):
    """A request without fields."""


class ListNames(Model, frozen=True):
    """A request for one page of a listing, such as the queues or the schedules.

    Entries are sorted by name or id, in byte order. `after` is the last name or id of the previous page.
    """

    limit: Limit = limits.PAGE_DEFAULT
    after: Prefix | None = None


class Initial(Struct, frozen=True):
    """A field's default on creation, as in `Annotated[int, Initial(60)] | UnsetType`.

    This is for requests that either create or update something, such as `DefineQueue`. Their fields default
    to `UNSET`, which keeps the current value.
    """

    value: object


@cache
def initial_values(model: type[Struct]) -> Mapping[str, Any]:
    """Return the value of each `Initial` in a model, by field name."""
    return {
        field.name: annotation.value
        for field in structs.fields(model)
        for member in get_args(field.type)
        for annotation in get_args(member)
        if isinstance(annotation, Initial)
    }


def decode(document: bytes, model: type[AnyModel], elsewhere: Collection[str] = ()) -> AnyModel:
    """Decode a JSON request into `model`.

    Raises `InvalidRequest` if a field is invalid. The message gives the field's path, but never its value.

    `elsewhere` names the fields that belong in the URL path or a header. Error messages omit those fields
    when listing what the body accepts.
    """
    try:
        try:
            request = msgspec.json.decode(document, type=model)
        except RecursionError:
            request = call_on_fresh_stack(partial(msgspec.json.decode, document, type=model))
    except RecursionError as error:
        raise InvalidRequest("the JSON is nested too deeply") from error
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        # imported lazily: most requests are valid
        from tessera.core.documents.decoding_errors import expected, lone_surrogate

        message = lone_surrogate(error, document) or _format_error(
            *expected(error, model, elsewhere=elsewhere)
        )
        raise InvalidRequest(message) from error
    # Searching for one byte is much faster than for several, and most documents contain neither lead byte.
    has_escape = 0x5C in document and b"\\u" in document
    has_fdd0 = 0xEF in document and b"\xef\xb7\x90" in document
    return _sanitize(request) if has_escape or has_fdd0 else request


def convert(fields: dict[str, Any], model: type[AnyModel]) -> AnyModel:
    """Build a request from path and query parameters. Raises `InvalidRequest` naming the invalid field.

    An empty pagination cursor (`?after=`) is ignored, so it selects the first page. `labels` is a JSON
    object, or a text such as `tenant=acme,user=7`.
    """
    if fields.get("after") == "":
        fields = {name: value for name, value in fields.items() if name != "after"}
    try:
        text = fields.get("labels")
        if text is not None:
            parse = msgspec.json.decode if text.startswith("{") else label_text.decode
            fields = fields | {"labels": parse(text)}
        return _sanitize(msgspec.convert(fields, type=model, strict=False))
    except msgspec.MsgspecError as error:
        from tessera.core.documents.decoding_errors import expected

        raise InvalidRequest(_format_error(*expected(error, model, of_text=True))) from error


def optional_document(document: Raw, where: str, bytes_max: int) -> str | None:
    """Return a document as canonical JSON, or None if it is null."""
    return None if bytes(document) == bytes(NULL) else canonical(document, where, bytes_max)


def raw(text: str | None) -> Raw:
    """Wrap stored JSON text as a document. None becomes JSON null."""
    return NULL if text is None else Raw(text.encode())


def _sanitize(value: Any) -> Any:
    """Remove U+0000 and U+FDD0 from a request's strings, so that every database engine stores the same text.

    PostgreSQL cannot store U+0000, and U+FDD0 is reserved for Tessera's internal use. The characters are
    removed rather than rejected, because a task's error message may quote program output that contains them.

    Embedded JSON documents are left unchanged, since they hold U+0000 as an escape sequence.
    """
    if isinstance(value, str):
        clean = value.translate(_STRIPPED_CHARACTERS)
        return value if clean == value else clean or "?"  # a non-empty string must stay non-empty
    if isinstance(value, Struct):
        fields = {name: getattr(value, name) for name in value.__struct_fields__}
        changed = {name: clean for name, field in fields.items() if (clean := _sanitize(field)) is not field}
        return structs.replace(value, **changed) if changed else value
    if isinstance(value, list):
        items = [_sanitize(item) for item in value]
        return value if all(map(is_, items, value)) else items
    return value


def _format_error(detail: str, path: str) -> str:
    """Format an error message as `path: detail`, truncated to the length limit."""
    if path:
        detail = f"{path}: {detail[0].lower()}{detail[1:]}"
    return detail[: limits.DETAIL_CHARS_MAX]
