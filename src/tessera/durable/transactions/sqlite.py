"""Observe a connection of `sqlite3` or aiosqlite."""

from __future__ import annotations

import sqlite3
import weakref
from contextlib import suppress
from typing import Any

from tessera.durable.transactions.writes import Observer, Write


class Sqlite(Observer):
    """Compares the number of rows that a connection has changed."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._rows = connection.total_changes
        self._witness: _Witness | None = None

    def in_transaction(self) -> bool:
        """Return True if the connection is open and has a transaction."""
        with suppress(sqlite3.Error, ValueError):
            return bool(self._connection.in_transaction)
        return False

    def start(self) -> None:
        """Note the state before the step, which may commit this transaction and begin another."""
        self._rows = self._connection.total_changes
        self._witness = self._new_witness() if self.in_transaction() else None

    async def finish(self) -> Write | None:
        """Return a write if rows have changed, and the transaction holds the write lock."""
        if not self.in_transaction() or self._connection.total_changes == self._rows:
            return None
        witness = self._witness or self._new_witness()
        if witness is None:
            is_always_open = getattr(self._connection, "autocommit", None) is False
            return None if is_always_open else Write(self.in_transaction)
        if not witness.sees_writer():
            return None
        return Write(self.in_transaction, lambda: not (self.in_transaction() or witness.has_seen_commit()))

    def _new_witness(self) -> _Witness | None:
        with suppress(sqlite3.Error, TypeError):  # it belongs to another thread, or the file is locked
            paths = [path for _, _, path in sqlite3.Cursor(self._connection).execute("pragma database_list")]
            if paths[0] and not any(paths[1:]):
                return _Witness(paths[0])
        return None


class _Witness:
    """A second connection to a file. The first one does not reveal how its transaction has ended."""

    def __init__(self, path: str) -> None:
        self._connection = sqlite3.connect(path, timeout=0, check_same_thread=False)
        weakref.finalize(self, self._connection.close)
        self._first_version = self._version()

    def sees_writer(self) -> bool:
        try:
            self._connection.executescript("begin immediate; rollback")
        except sqlite3.OperationalError:
            return True
        return False

    def has_seen_commit(self) -> bool:
        return self._version() != self._first_version

    def _version(self) -> object:
        return self._connection.execute("pragma data_version").fetchall()
