"""Replaces `{RowType}` in a statement with the fields of that row type, so that a new field needs no SQL.

For a type with the fields `a: int` and `b: str | None`:

    {RowType}       a, b
    {t.RowType}     t.a, t.b
    {:RowType}      :a, :b
    {:RowType[]}    :a::bigint[], :b::text[]
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from tessera.core.rows import Row

_POSTGRES_TYPES: Final = {int: "bigint", float: "float8", str: "text", bytes: "bytea"}


def expand_row_types(sql: str, row_type: Callable[[str], type[Row]]) -> str:
    """Return `sql` with each row type replaced by its fields. `row_type` finds a type by its name."""

    def fields(found: re.Match[str]) -> str:
        prefix, name, array = found.groups()
        return ", ".join(
            f"{prefix}{field}::{_POSTGRES_TYPES[kind]}[]" if array else prefix + field
            for field, kind in field_types(row_type(name)).items()
        )

    return re.sub(r"\{(:|\w+\.|)([A-Z]\w+)(\[\]|)\}", fields, sql) if "{" in sql else sql


def field_types(row: type[Row]) -> dict[str, type]:
    """Return the types of a row class's fields, keyed by field name and ignoring `| None`.

    This parses the annotation strings instead of evaluating them, because a field name may shadow a type.
    """
    words = {
        name: word
        for kind in reversed(row.__mro__)
        for name, word in getattr(kind, "__annotations__", {}).items()
    }
    named: dict[str, type] = {"int": int, "str": str, "bytes": bytes, "float": float}
    return {field: named[words[field].partition(" ")[0]] for field in row.__struct_fields__}
