"""Decode the raw JSON documents inside responses into Python values."""

from __future__ import annotations

from functools import cache
from inspect import get_annotations
from typing import Any, Final

import msgspec
from msgspec import Raw
from msgspec.structs import replace

from tessera import models
from tessera.core.canonical_json import call_on_fresh_stack

_FLAT: Final = frozenset(("str", "int", "float", "bool", "None", "UnsetType", "list[str]"))


def with_values(response: Any) -> Any:
    """Return a response with all of its raw JSON documents decoded."""
    kind: type = type(response)
    if kind is Raw:
        try:
            return msgspec.json.decode(response)
        except RecursionError:
            return call_on_fresh_stack(msgspec.json.decode, response)
    if kind is list:
        return list(map(with_values, response))
    decoded = {}
    for name in _nested(kind):
        if value := getattr(response, name):
            decoded[name] = with_values(value)
    return replace(response, **decoded) if decoded else response


@cache
def _nested(model: type) -> tuple[str, ...]:
    """Return the names of a response struct's fields that may contain JSON documents.

    Type annotations are compared as strings, because evaluating them would noticeably slow down CLI commands.
    """
    if not issubclass(model, models.Model):
        return ()
    hints = {
        name: str(hint) for base in reversed(model.__mro__) for name, hint in get_annotations(base).items()
    }
    return tuple(name for name in model.__struct_fields__ if not _FLAT.issuperset(hints[name].split(" | ")))
