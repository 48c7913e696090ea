"""From the wire's documents to Python values: what the library and the clients show of an answer."""

from __future__ import annotations

from functools import cache
from inspect import get_annotations
from typing import Any, Final

import msgspec
from msgspec import Raw
from msgspec.structs import replace

from tessera import models
from tessera.core.canonical_json import on_new_stack

_FLAT: Final = frozenset(("str", "int", "float", "bool", "None", "UnsetType", "list[str]"))


def with_values(answer: Any) -> Any:
    """The answer with its raw documents decoded."""
    kind: type = type(answer)
    if kind is Raw:
        try:
            return msgspec.json.decode(answer)
        except RecursionError:
            return on_new_stack(msgspec.json.decode, answer)
    if kind is list:
        return list(map(with_values, answer))
    held = {}
    for name in _nested(kind):
        if value := getattr(answer, name):
            held[name] = with_values(value)
    return replace(answer, **held) if held else answer


@cache
def _nested(model: type) -> tuple[str, ...]:
    """The fields that may be documents or hold some. Annotations are read as they are written: to evaluate
    them would cost a command more than its request.
    """
    if not issubclass(model, models.Model):
        return ()
    written = {
        name: str(hint) for one in reversed(model.__mro__) for name, hint in get_annotations(one).items()
    }
    return tuple(name for name in model.__struct_fields__ if not _FLAT.issuperset(written[name].split(" | ")))
