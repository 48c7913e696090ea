"""Table metadata and interfaces for moving a store between databases.

The tables are read from the schema, so new tables are included automatically.
"""

# ruff: noqa: S608 - the statements contain only names from the schema

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from typing import Any, Final, Protocol

import apsw

from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.storage.port import Verb
from tessera.storage.sqlite.migrate import migrations, schema

Row = tuple[Any, ...]
MARK: Final = "moving"  # the `meta` row that marks an incomplete copy and identifies its source
# small tables that a new store already has rows in; copied whole
SMALL_TABLES: Final = frozenset({"migrations", "meta"})
# indexes that are rebuilt, not copied
DERIVED: Final = ("nouns_words", "reflexes_words", "reflexes_parts", "search_words")
_DOCUMENTS: Final = frozenset(
    {"bytes", "brief", "output", "value", "payload", "input", "input_schema", "text", "message", "checkpoint"}
)


@dataclass(frozen=True, slots=True)
class Table:
    """A table's columns and primary key. `is_heavy` is True if its rows may hold large documents."""

    name: str
    columns: tuple[str, ...]
    key: tuple[str, ...]
    is_heavy: bool

    def key_of(self, row: Row) -> Row:
        """Return a row's primary key."""
        return tuple(row[self.columns.index(column)] for column in self.key)

    def last_key_query(self, expression: Callable[[str], str] = str) -> str:
        """Return the query for the table's highest primary key.

        `expression` is a function that maps a column name to the SQL that selects the column.
        """
        columns = ", ".join(map(expression, self.key))
        descending = ", ".join(f"{column} desc" for column in self.key)
        return f"select {columns} from {self.name} order by {descending} limit 1"


@cache
def tables() -> tuple[Table, ...]:
    """Return all tables except search indexes.

    Each table comes after the tables that its foreign keys refer to. Apart from that, schema order is kept.
    """
    connection = apsw.Connection(":memory:")
    connection.execute(schema(migrations()))
    kinds = {row[1]: row[2] for row in connection.execute("pragma table_list")}
    names = [name for (name,) in connection.execute("select name from sqlite_schema where type = 'table'")]
    ordered: dict[str, Table] = {}
    waiting = [name for name in names if kinds[name] == "table" and not name.startswith("sqlite_")]
    while waiting:
        name = next(
            candidate
            for candidate in waiting
            if _refers_to(connection, candidate).isdisjoint({*waiting} - {candidate})
        )
        waiting.remove(name)
        info = list(connection.execute(f"pragma table_info({name})"))
        # In each row, [1] is the column's name, and [5] is its position in the primary key or 0.
        columns = tuple(row[1] for row in info)
        key = tuple(row[1] for row in sorted(info, key=lambda row: row[5]) if row[5])
        ordered[name] = Table(name, columns, key, not _DOCUMENTS.isdisjoint(columns))
    connection.close()
    return tuple(ordered.values())


def large_tables() -> list[Table]:
    """Return the tables that are not in `SMALL_TABLES`, in foreign key order."""
    return [table for table in tables() if table.name not in SMALL_TABLES]


def _refers_to(connection: apsw.Connection, name: str) -> set[str]:
    return {row[2] for row in connection.execute(f"pragma foreign_key_list({name})")}


def rows_after_clause(table: Table, start: Row | None, placeholder: Callable[[int], str]) -> str:
    """Return the WHERE and ORDER BY clauses that select the rows after key `start`, in key order."""
    key = ", ".join(table.key)
    placeholders = ", ".join(placeholder(number) for number in range(1, len(table.key) + 1))
    return f"{'' if start is None else f'where ({key}) > ({placeholders}) '}order by {key}"


class BaseEndpoint(ABC):
    """The base class for a database that `tessera migrate-store` copies from or to."""

    _META_TEXT = "value"  # the column of the `meta` table that holds text

    def count(self, table: Table) -> int:
        """Return the number of rows in a table."""
        return self._scalar(f"select count(*) as rows from {table.name}")

    def kept(self, table: Table, row: Row) -> Row:
        """Return `row` as this database would store it, which by default is unchanged.

        PostgreSQL overrides this, because it cannot store NUL characters in text.
        """
        return row

    @abstractmethod
    def _scalar(self, sql: str) -> Any:
        """Return the single value that a query selects, or None if it returns no row."""

    def _meta_text(self, name: str) -> Any:
        return self._scalar(f"select {self._META_TEXT} from meta where name = '{name}'")

    def _identity(self) -> str:
        """Return a string that identifies the store and its current state."""
        last_seq = self._scalar("select max(seq) as seq from events")
        last_instant = self._scalar("select value from meta where name = 'last_instant'")
        return json_text([self._meta_text("store_id"), last_seq, last_instant])

    def _require_empty(self, identity: str) -> None:
        """Raise `InvalidRequest` if the database has data. A newly initialized store counts as empty."""
        for table in large_tables():
            new = " where created_at is not null" if table.name == "buckets" else ""
            if self._scalar(f"select 1 as one from {table.name}{new} limit 1"):
                is_same = identity == self._identity()
                advice = "it is this store, so the move is complete" if is_same else "use an empty database"
                raise InvalidRequest(f"the database already contains a store: {advice}")


class _Store(Protocol):
    """The interface that the source and the target of a copy share."""

    shown: str  # its location, without a password

    def rows(self, table: Table, start: Row | None = None) -> Iterator[Row]:
        """Yield a table's rows after key `start`, in key order."""

    def close(self) -> None:
        """Close the database. Copied rows are kept, so that `tessera migrate-store` can resume later."""


class Source(_Store, Protocol):
    """The store being copied. It cannot change while this object is open."""

    identity: str  # identifies the store and its current state

    def count(self, table: Table) -> int:
        """Return the number of rows in a table."""


class Target(_Store, Protocol):
    """The destination of a copy. It cannot be opened as a store until the copy is complete."""

    def begin(self, identity: str) -> bool:
        """Prepare to receive a copy of a store. Return True if an interrupted copy can be resumed.

        `identity` is a fingerprint of the source store, which changes whenever the store does. A partial copy
        with a different fingerprint is discarded.
        """

    def clear(self) -> None:
        """Discard the rows copied so far. The database stays marked as an unfinished copy."""

    def last(self, table: Table) -> Row | None:
        """Return the key of the last copied row, or None."""

    def put(self, table: Table, rows: Iterable[Row]) -> None:
        """Insert rows atomically."""

    def kept(self, table: Table, row: Row) -> Row:
        """Return `row` as this database would store it. For example, PostgreSQL drops NUL characters."""

    def write(self, statement: str, param_sets: Iterable[dict[str, object]]) -> None:
        """Run the SQL statement named `statement` once per parameter set, atomically."""

    def read(self, query: Verb, *args: Any) -> Any:
        """Run the read-only operation `query` on the rows that have been copied into this database so far."""

    def finish(self) -> None:
        """Mark the copy as complete, so that it can be opened as a store."""
