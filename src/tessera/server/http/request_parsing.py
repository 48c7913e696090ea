"""Convert a request's query, headers and body to an operation's parameters.

Every input has a size limit, and errors never echo the values that were sent.

A `Row` is an operation's entry in the table of operations. Its `request` is the model of the parameters.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from typing import Final
from urllib.parse import parse_qsl

import msgspec
from msgspec import Raw, structs

from tessera import models
from tessera.api.operations import Row
from tessera.core.documents.decoding_errors import lone_surrogate
from tessera.core.errors import InvalidRequest, Unauthorized, UnsupportedMedia
from tessera.core.models import Model
from tessera.core.names import API_VERSION, IDEMPOTENCY_KEY_PATTERN, VERSION
from tessera.core.text.text_decoding import strip_bom

_KEY_IN_QUERY = re.compile(
    rb"(?i:(?:^|&)(?:key|token|api_?key|access_token|authorization)=)"
    rb"|tessera_(?=[\w-]{0,42}[A-Z])[\w-]{43}(?![\w-])"  # the exact form, as names can start like a key
)
_IDEMPOTENCY_KEY = re.compile(IDEMPOTENCY_KEY_PATTERN)
_API_VERSION: Final = re.compile(rb"api_version=(\d{1,9})(?:&|\Z)")
_JSON: Final = (b"application/json", b"text/json")
_WHITESPACE: Final = b" \t"  # optional whitespace around header values
_UTF8: Final = (b"utf-8", b"utf8", b'"utf-8"')
# The headers that may be repeated, and how their values are joined. HTTP/2 may send each cookie separately.
_SEPARATORS: Final = {
    b"accept": b", ",
    b"cookie": b"; ",
    b"if-match": b", ",
    b"if-none-match": b", ",
    b"prefer": b", ",
    b"x-forwarded-for": b", ",
}


class Headers:
    """Request headers, keyed by lower-case name.

    If a header that holds a list, such as `If-Match`, is repeated, its values are joined. If any other header
    is repeated, reading it with `get` raises an error.
    """

    __slots__ = ("_values",)

    def __init__(self, pairs: Iterable[tuple[bytes, bytes]]) -> None:
        values: dict[bytes, bytes | None] = {}
        for name, value in pairs:
            if name not in values:
                values[name] = value
            elif name in _SEPARATORS:
                values[name] = (values[name] or b"") + _SEPARATORS[name] + value
            else:
                values[name] = None  # marks a header that must not be repeated, but was
        self._values = values

    def get(self, name: bytes) -> bytes | None:
        """Return a header's value, or None if it is absent. Raise `InvalidRequest` if it was repeated."""
        value = self._values.get(name)
        if value is None and name in self._values:
            raise InvalidRequest(f"the {name.decode()} header was sent twice")
        return value and value.strip(_WHITESPACE)

    def is_twice(self, name: bytes) -> bool:
        """Return True if the header was sent more than once."""
        return self._values.get(name, b"") is None

    def single(self, name: bytes) -> bytes | None:
        """Return a header's value, or None if the header is absent or was sent more than once.

        Unlike `get`, this never raises.
        """
        value = self._values.get(name)
        return value and value.strip(_WHITESPACE)


def check_no_key_in_query(query: bytes) -> None:
    """Raise `Unauthorized` if the query string appears to contain an API key, since URLs get logged."""
    if query and _KEY_IN_QUERY.search(query):
        raise Unauthorized("send the API key in the Authorization header, not in the query string")


def without_api_version(query: bytes) -> bytes:
    """Remove `api_version` from a query. Raise `InvalidRequest` if the client needs a later version."""
    match = _API_VERSION.match(query)
    if match and int(match[1]) > API_VERSION:
        raise InvalidRequest(
            f"the service is too old: it has API version {API_VERSION} (Tessera {VERSION}), and the client "
            f"needs API version {int(match[1])}. Upgrade the service first"
        )
    return query[match.end() :] if match else query


def check_no_key_in_body(headers: Headers, body: bytes) -> None:
    """Raise `InvalidRequest` if the request's API key appears in its body or in its idempotency key.

    The API key would otherwise be stored where other users could read it.
    """
    secret = (headers.single(b"authorization") or b"").rpartition(b" ")[2]
    if secret and (secret in body or secret in (headers.single(b"idempotency-key") or b"")):
        raise InvalidRequest(
            "the request contains your API key; send the key only in the Authorization header"
        )


def query_fields(query: bytes) -> dict[str, str]:
    """Parse a query string. Raise `InvalidRequest` if it is malformed or repeats a parameter."""
    if not query:
        return {}
    try:
        pairs = parse_qsl(
            query.decode("ascii"),
            keep_blank_values=True,
            strict_parsing=True,
            errors="strict",
            max_num_fields=32,
        )
    except ValueError as error:
        raise InvalidRequest("the query string is malformed") from error
    fields = dict(pairs)
    if len(fields) != len(pairs):
        raise InvalidRequest("the query string contains the same parameter twice")
    return fields


def params_from_url(row: Row, path_params: dict[str, str], fields: dict[str, str], headers: Headers) -> Model:
    """Build an operation's parameters from the URL path and the query string.

    If the operation takes one parameter from an HTTP header, that header is read too.
    """
    if duplicates := path_params.keys() & fields.keys():
        raise InvalidRequest(f"{min(duplicates)}: already in the URL path; remove it from the query string")
    if row.header is None:
        return models.convert({**path_params, **fields}, row.request)
    if row.header in fields:
        raise InvalidRequest(f"{row.header}: send this as an HTTP header, not in the query string")
    value = headers.single(row.header.replace("_", "-").encode())
    from_header = {} if value is None else {row.header: value.decode("latin-1")}
    return models.convert({**path_params, **fields, **from_header}, row.request)


def params_from_body(
    row: Row, path_params: dict[str, str], fields: dict[str, str], headers: Headers, body: bytes
) -> Model:
    """Build an operation's parameters from the JSON body and the URL path.

    If the operation takes one parameter from an HTTP header, that header is read too.
    """
    if fields:
        raise InvalidRequest("this operation does not accept a query string")
    document = strip_bom(body) or b"{}"
    if body:
        check_content_type(headers.get(b"content-type"))
        _check_duplicate_fields(document, row.request)
    if path_params:
        document = _with_path_params(document, path_params)
    params = models.decode(document, row.request, {*path_params, row.header or ""})
    return _with_header(params, row.header, headers) if row.header is not None else params


def _with_header(params: Model, field: str, headers: Headers) -> Model:
    """Return `params` with the idempotency key taken from the `Idempotency-Key` header.

    An idempotency key in the body is rejected, to avoid ambiguity.
    """
    name = field.replace("_", "-")
    if getattr(params, field) is not None:
        raise InvalidRequest(f"{field}: send this as the {name} header, not in the body")
    value = headers.get(name.encode())
    if value is None:
        return params
    text = value.decode("latin-1")
    if not _IDEMPOTENCY_KEY.match(text):
        raise InvalidRequest(f"the {name} header must be 1 to 255 visible ASCII characters")
    return structs.replace(params, **{field: text})


def _with_path_params(document: bytes, path_params: dict[str, str]) -> bytes:
    """Return the JSON body with the path parameters added as fields."""
    try:
        fields = msgspec.json.decode(document, type=dict[str, Raw])
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidRequest(lone_surrogate(error, document) or "the body is not a JSON object") from error
    if duplicates := path_params.keys() & fields.keys():
        raise InvalidRequest(f"{min(duplicates)}: already in the URL path; remove it from the body")
    return msgspec.json.encode({**fields, **path_params})


def check_content_type(content_type: bytes | None) -> None:
    """Raise `UnsupportedMedia` if `Content-Type` is present and is not JSON in UTF-8."""
    if content_type is None:
        return
    kind, *parameters = (part.strip().lower() for part in content_type.split(b";"))
    if kind not in _JSON and not (kind.startswith(b"application/") and kind.endswith(b"+json")):
        raise UnsupportedMedia("the body must be JSON; send the header Content-Type: application/json")
    for parameter in parameters:
        name, _, value = parameter.partition(b"=")
        if name == b"charset" and value not in _UTF8:
            raise UnsupportedMedia("the body's charset must be UTF-8")


@cache
def _quoted_field_names(model: type[Model]) -> tuple[bytes, ...]:
    return tuple(f'"{name}"'.encode() for name in model.__struct_fields__)


def _check_duplicate_fields(document: bytes, model: type[Model]) -> None:
    """Raise `InvalidRequest` if a top-level field appears twice.

    JSON parsers disagree on which of the two values to use, so neither is accepted.

    Most bodies need only a quick search of their bytes. A body is parsed only if the search finds a field
    name twice, or finds an escape sequence that could hide a name. Parsing stops at the first unknown field,
    because the model's decoder will reject that body anyway.
    """
    for name in _quoted_field_names(model):
        if document.count(name) > 1:
            break
    else:
        if b"\\u00" not in document:
            return
    seen: set[str] = set()

    def record_name(_: type, name: str) -> _Name:
        if name in seen:
            raise InvalidRequest("the body contains the same field twice")
        if name not in model.__struct_fields__:
            raise _UnknownField
        seen.add(name)
        return _Name()

    # the model's decoder reports these
    with suppress(msgspec.MsgspecError, UnicodeDecodeError, RecursionError, _UnknownField):
        msgspec.json.decode(document, type=dict[_Name, Raw], dec_hook=record_name)


class _Name:
    """A placeholder for a JSON object key. No two instances are equal, so duplicate keys stay separate."""


class _UnknownField(Exception):
    """Raised to stop parsing at a field that the model does not have."""
