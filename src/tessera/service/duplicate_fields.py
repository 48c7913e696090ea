"""Detection of duplicate top-level fields in a JSON request body."""

from __future__ import annotations

from contextlib import suppress
from functools import cache

import msgspec
from msgspec import Raw

from tessera.core.errors import InvalidRequest
from tessera.core.models import Model


@cache
def _names(model: type[Model]) -> tuple[bytes, ...]:
    return tuple(f'"{name}"'.encode() for name in model.__struct_fields__)


def check_duplicate_fields(document: bytes, model: type[Model]) -> None:
    """Raise `InvalidRequest` if a top-level field appears twice.

    Parsers disagree on which duplicate wins, so neither is accepted. The body is only parsed here if it
    repeats a field name or contains an escape that could hide one. Parsing stops at the first unknown field,
    which the model's decoder rejects anyway.
    """
    for name in _names(model):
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
    """A JSON object key that never equals another, so the decode hook sees every occurrence."""


class _UnknownField(Exception):
    """Raised to stop parsing at a field that the model does not have."""
