"""Table metadata and interfaces for moving a store between databases.

The tables are read from the schema, so new tables are included automatically.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from typing import Any, Final, Protocol

import apsw

from tessera.storage.port import Verb
from tessera.storage.sqlite.migrate import migrations, schema

Row = tuple[Any, ...]
MARK: Final = "moving"  # the `meta` row that marks an incomplete copy and identifies its source
# small tables that a new store already has rows in; copied whole
SMALL_TABLES: Final = frozenset({"migrations", "meta"})
DERIVED: Final = ("nouns_words", "reflexes_words", "reflexes_parts")  # indexes that are rebuilt, not copied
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


@cache
def tables() -> tuple[Table, ...]:
    """Return all tables in foreign key order, then schema order, except derived ones such as search
    indexes.
    """
    file = apsw.Connection(":memory:")
    file.execute(schema(migrations()))
    kinds = {row[1]: row[2] for row in file.execute("pragma table_list")}
    named = [name for (name,) in file.execute("select name from sqlite_schema where type = 'table'")]
    found: dict[str, Table] = {}
    waiting = [name for name in named if kinds[name] == "table" and not name.startswith("sqlite_")]
    while waiting:
        name = next(
            candidate
            for candidate in waiting
            if _refers_to(file, candidate).isdisjoint({*waiting} - {candidate})
        )
        waiting.remove(name)
        info = list(file.execute(f"pragma table_info({name})"))
        columns = tuple(row[1] for row in info)
        key = tuple(row[1] for row in sorted(info, key=lambda row: row[5]) if row[5])
        found[name] = Table(name, columns, key, not _DOCUMENTS.isdisjoint(columns))
    file.close()
    return tuple(found.values())


def _refers_to(file: apsw.Connection, name: str) -> set[str]:
    return {row[2] for row in file.execute(f"pragma foreign_key_list({name})")}


def after(table: Table, start: Row | None, placeholder: Callable[[int], str]) -> str:
    """Return the WHERE and ORDER BY clauses that select the rows after key `start`, in key order."""
    key = ", ".join(table.key)
    placeholders = ", ".join(placeholder(number) for number in range(1, len(table.key) + 1))
    return f"{'' if start is None else f'where ({key}) > ({placeholders}) '}order by {key}"


class Source(Protocol):
    """The store being copied. It cannot change while this object is open."""

    shown: str  # its location, without a password
    identity: str  # identifies the store and its current state

    def count(self, table: Table) -> int:
        """Return the number of rows in a table."""

    def rows(self, table: Table, start: Row | None = None) -> Iterator[Row]:
        """Yield a table's rows after key `start`, in key order."""

    def close(self) -> None:
        """Close the source without changing it."""


class Target(Protocol):
    """The destination of a copy. It cannot be opened as a store until the copy is complete."""

    shown: str

    def begin(self, identity: str) -> bool:
        """Prepare to receive the store with this identity. Return True if an interrupted copy can be resumed.

        A partial copy of a different store is discarded.
        """

    def clear(self) -> None:
        """Discard the copied data, but keep the incomplete-copy marker."""

    def last(self, table: Table) -> Row | None:
        """Return the key of the last copied row, or None."""

    def put(self, table: Table, rows: Iterable[Row]) -> None:
        """Insert rows atomically."""

    def kept(self, table: Table, row: Row) -> Row:
        """Return a row as this database would store it. Some databases cannot store all text unchanged."""

    def write(self, statement: str, param_sets: Iterable[dict[str, object]]) -> None:
        """Run a catalogue statement once per parameter set, atomically."""

    def rows(self, table: Table, start: Row | None = None) -> Iterator[Row]:
        """Yield a table's rows after key `start`, in key order."""

    def look(self, query: Verb, *args: Any) -> Any:
        """Run a read-only operation on the copied data."""

    def finish(self) -> None:
        """Mark the copy as complete, so that it can be opened as a store."""

    def close(self) -> None:
        """Close the target. Copied data remains, so that the copy can be resumed."""
