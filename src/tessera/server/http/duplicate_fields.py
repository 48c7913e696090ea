"""Detection of duplicate top-level fields in a JSON request body."""

from __future__ import annotations

from contextlib import suppress
from functools import cache

import msgspec
from msgspec import Raw

from tessera.core.errors import InvalidRequest
from tessera.core.models import Model


@cache
def _quoted_field_names(model: type[Model]) -> tuple[bytes, ...]:
    return tuple(f'"{name}"'.encode() for name in model.__struct_fields__)


def check_duplicate_fields(document: bytes, model: type[Model]) -> None:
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
