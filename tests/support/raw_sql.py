"""Direct SQL access to a store's tables, with one interface for SQLite and PostgreSQL."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from typing import Any, Protocol

import apsw


class Raw(Protocol):
    """A database connection. Reads within a `with` block share one snapshot."""

    def execute(self, sql: str, values: Any = ()) -> Any:
        """Run a statement with `?` placeholders and return its rows as tuples."""

    def __enter__(self) -> Any: ...

    def __exit__(self, *error: Any) -> Any: ...

    def close(self) -> None: ...


def connect(store: str) -> Raw:
    """Connect to the store at a file path or PostgreSQL URL."""
    return Database(store) if store.startswith("postgresql://") else open_sqlite(store)


def open_sqlite(path: str | Path, *, read_only: bool = False) -> apsw.Connection:
    """Open a SQLite file with a connection that waits for locks.

    An open store writes and checkpoints in the background, so a plain `apsw.Connection` sometimes fails.
    """
    flags = apsw.SQLITE_OPEN_READONLY if read_only else apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_CREATE
    connection = apsw.Connection(str(path), flags=flags)
    connection.set_busy_timeout(30_000)
    return connection


def dicts(connection: Raw, sql: str) -> list[dict[str, Any]]:
    """Run a query and return its rows as dicts."""
    if isinstance(connection, Database):
        return connection.dicts(sql)
    assert isinstance(connection, apsw.Connection)
    cursor = connection.cursor()
    cursor.row_trace = lambda self, row: {
        name: value for (name, *_), value in zip(self.get_description(), row, strict=True)
    }
    return list(cursor.execute(sql))


class Database:
    """A PostgreSQL connection that implements `Raw`."""

    def __init__(self, dsn: str) -> None:
        # Imported here because it is slow, and each crash test starts a process that does not need it.
        import psycopg

        self._connection = psycopg.connect(dsn, autocommit=True)
        self._connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        self._snapshot = ExitStack()

    def execute(self, sql: str, values: Any = ()) -> list[tuple[Any, ...]]:
        """Run a statement and return its rows, if any."""
        cursor = self._connection.execute(sql.replace("%", "%%").replace("?", "%s").encode(), tuple(values))
        return cursor.fetchall() if cursor.description else []

    def dicts(self, sql: str) -> list[dict[str, Any]]:
        """Run a query and return its rows as dicts."""
        cursor = self._connection.execute(sql.encode())
        assert cursor.description is not None
        names = [column.name for column in cursor.description]
        return [dict(zip(names, row, strict=True)) for row in cursor.fetchall()]

    def __enter__(self) -> Database:
        self._snapshot.enter_context(self._connection.transaction())
        return self

    def __exit__(self, *error: Any) -> None:
        self._snapshot.close()

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()
