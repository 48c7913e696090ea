"""Prepared statements, the variants that the engine derives from them, and their array parameters.

A multi-row statement takes one array literal per column, which the server parses twice as fast as the same
rows in JSON.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Any, cast

import msgspec
import psycopg
from msgspec.structs import replace

from tessera.core.rows import Row, Scalar
from tessera.storage import catalogue

_UNNEST = re.compile(r"unnest\(((?:\$\d+::\w+\[\],? ?)+)\)( with ordinality)?")
_CARDINALITY = re.compile(r"cardinality\(\$\d+::\w+\[\]\)")


Execute = Callable[[str, Any], "psycopg.Cursor[tuple[Any, ...]]"]


class Prepared:
    """A statement with its parameter binding and row type. It is not tied to a connection."""

    def __init__(self, statement: catalogue.Statement) -> None:
        self._statement = statement
        self.name = statement.name
        self.values_of = catalogue.row_binder(statement.params)
        self.text = statement.text
        self.params = statement.params
        self.bind = statement.bind
        self.make = _maker(statement.row)
        self.columns = len(statement.row.__struct_fields__) if statement.row else None
        self.until = statement.remembered_until
        self.as_rows = statement.as_rows
        self.reads_server_now = "tessera.now" in statement.text
        self.takes_lists = "[]" in statement.text or "json" in statement.text
        locks = statement.locks
        self.lock = None if locks is None else Prepared(replace(locks, name=f"lock_{locks.name}"))

    @cached_property
    def checked(self) -> Prepared:
        """A version of this write that fails if it changes no row, so that a commit can be sent with it."""
        text = f"with changed as ({self.text} returning 1) select 1 / count(*) from changed"  # noqa: S608
        return Prepared(replace(self._statement, name=f"checked_{self.name}", text=text))

    @cached_property
    def checked_empty(self) -> Prepared:
        """A version of this query that fails if it finds a row, so that a commit can be sent with it."""
        text = f"select 1 / (count(*) = 0)::int from ({self.text}) found"  # noqa: S608
        return Prepared(replace(self._statement, name=f"empty_{self.name}", text=text, row=None))

    @cached_property
    def attempt(self) -> Prepared:
        """A version of this locking statement that never waits, and returns 1 if it got all its locks."""
        text = without_waiting(self.text)
        return Prepared(replace(self._statement, name=f"try_{self.name}", text=text, row=Scalar))

    @cached_property
    def single(self) -> Prepared:
        """A version of this multi-row statement that takes one row's values instead of arrays."""
        return Prepared(replace(self._statement, name=f"single_{self.name}", text=for_one_row(self.text)))

    def one(self, execute: Execute, params: dict[str, object]) -> Any:
        row = execute(self.text, self.bind(params)).fetchone()
        return None if row is None else self.make(row)


def _maker(row: type[Row] | None) -> Callable[[Sequence[Any]], Any]:
    if row is None:
        return tuple
    return lambda columns: row(*columns)


def for_one_row(sql: str) -> str:
    """Rewrite a multi-row statement to take one row's values, which saves encoding and parsing arrays."""
    sql = _CARDINALITY.sub("1", sql)
    return _UNNEST.sub(lambda match: f"(select {match[1].replace('[]', '')}{', 1' if match[2] else ''})", sql)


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
