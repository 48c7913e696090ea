"""Find out whether a step has left a write uncommitted on a connection of `sqlite3` or aiosqlite."""

from __future__ import annotations

import sqlite3
from contextlib import closing, suppress
from typing import Any

from tessera.durable.transactions.observers import Observer


class Sqlite(Observer):
    """Compares the number of rows that a connection has changed."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._rows = connection.total_changes

    def in_transaction(self) -> bool:
        """Return True if the connection is open and has a transaction."""
        with suppress(sqlite3.Error, ValueError):
            return bool(self._connection.in_transaction)
        return False

    def start(self) -> None:
        """Note the state before the step, which may commit this transaction and begin another."""
        self._rows = self._connection.total_changes

    async def finish(self) -> bool:
        """Return True if rows have changed, and the transaction holds the write lock."""
        if not self.in_transaction() or self._connection.total_changes == self._rows:
            return False
        path = self._only_file()
        is_always_open = getattr(self._connection, "autocommit", None) is False
        return _has_writer(path) if path else not is_always_open

    def _only_file(self) -> str | None:
        """Return the path of the connection's database, or None if that is unknown or others are attached."""
        with suppress(sqlite3.Error, TypeError):  # it belongs to another thread, or the file is locked
            paths = [path for _, _, path in sqlite3.Cursor(self._connection).execute("pragma database_list")]
            return None if any(paths[1:]) else paths[0]
        return None


def _has_writer(path: str) -> bool:
    """Return True if a connection holds the file's write lock."""
    try:
        with closing(sqlite3.connect(path, timeout=0)) as other:
            other.executescript("begin immediate; rollback")
    except sqlite3.OperationalError:
        return True
    return False
