"""Prepared statements, the variants that the engine derives from them, and their array parameters.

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

    The values must be strings, integers, booleans or None.

    A column that holds only nulls is returned as None, which SQL's `unnest` pads with nulls.
    """
    return tuple(map(_array, zip(*rows, strict=True)))


def _array(column: tuple[object, ...]) -> str | None:
    if column[0] is None and column.count(None) == len(column):
        return None
    text = msgspec.json.encode(column).decode()
    if '"' not in text:
        text = text.replace("true", "1").replace("false", "0")
    elif "\\" in text:  # apart from its escapes, JSON has the syntax of an array literal
        return _texts(cast("Sequence[str | None]", column))
    return f"{{{text[1:-1]}}}"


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


def without_waiting(sql: str) -> str:
    """Return SQL that takes the locks of `sql` that are free, and returns 1 if all of them were.

    `sql` must select advisory locks, or end with a locking clause. `nowait` would write an error to the
    server's log for each conflict.
    """
    if "pg_advisory_" in sql:
        tried = sql.replace("pg_advisory_", "pg_try_advisory_")
        return f"select coalesce(bool_and(is_held), true)::int from ({tried}) tried (is_held)"  # noqa: S608
    unlocked = sql[: sql.rindex(" for no key update")]
    held = f"select count(*) from ({sql} skip locked) held"  # noqa: S608
    return f"select (count(*) = ({held}))::int from ({unlocked}) wanted"  # noqa: S608
