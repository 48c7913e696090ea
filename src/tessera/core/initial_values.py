"""Defaults for requests that either create or update something, such as `DefineQueue`.

Their fields default to `UNSET`, which keeps the current value, so the default on creation is an annotation.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import Any, get_args

from msgspec import Struct, structs


class Initial(Struct, frozen=True):
    """A field's default on creation, as in `Annotated[int, Initial(60)] | UnsetType`."""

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
