"""Encodes rows for multi-row statements, as one PostgreSQL array literal per column.

The server parses arrays twice as fast as it parses the same rows in JSON.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import cast

import msgspec
import psycopg

_UNNEST = re.compile(r"unnest\(((?:\$\d+::\w+\[\],? ?)+)\)( with ordinality)?")
_CARDINALITY = re.compile(r"cardinality\(\$\d+::\w+\[\]\)")


def for_one_row(sql: str) -> str:
    """Rewrite a multi-row statement to take one row's values, which saves encoding and parsing arrays."""
    sql = _CARDINALITY.sub("1", sql)
    return _UNNEST.sub(lambda found: f"(select {found[1].replace('[]', '')}{', 1' if found[2] else ''})", sql)


def arrays_of(rows: Sequence[tuple[object, ...]]) -> tuple[str | None, ...]:
    """Return one array literal per column of `rows`. There must be at least one row.

    A column that holds only nulls is returned as None, which SQL's `unnest` pads with nulls.
    """
    return tuple(map(_array, zip(*rows, strict=True)))


def _array(column: tuple[object, ...]) -> str | None:
    kind = next((type(value) for value in column if value is not None), None)
    if kind is None:
        return None
    if kind is str:
        return _texts(cast("Sequence[str | None]", column))
    assert kind in (int, bool), f"unsupported column type: {kind.__name__}"
    numbers: Sequence[object] = column
    if kind is bool:
        numbers = [None if value is None else int(bool(value)) for value in column]
    return "{" + msgspec.json.encode(numbers).decode()[1:-1] + "}"


def _texts(column: Sequence[str | None]) -> str:
    """Format strings as a quoted and escaped array literal.

    For speed, the strings are joined with NUL and escaped in one pass. NUL is a safe separator because
    PostgreSQL text cannot contain it.
    """
    if None in column:
        return "{" + ",".join(["NULL" if text is None else _texts([text])[1:-1] for text in column]) + "}"
    together = "\0".join(cast("Sequence[str]", column))
    if together.count("\0") >= len(column):
        raise psycopg.DataError("PostgreSQL text fields cannot contain NUL (0x00) bytes")
    quoted = together.replace("\\", "\\\\").replace('"', '\\"').replace("\0", '","')
    return '{"' + quoted + '"}'
