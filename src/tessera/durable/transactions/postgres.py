"""Ask PostgreSQL what an open transaction has written, and how an earlier one has ended."""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import Any, Final

from tessera.durable.transactions.writes import Observer, Write

_IDLE: Final = 0  # libpq's transaction statuses
_IN_TRANSACTION: Final = 2
_IN_FAILED_TRANSACTION: Final = 3
# A transaction also gets an id by locking rows, so the changed rows are counted too.
_PROGRESS: Final = """
select min(l.database::bigint) || ':' || txid_current_if_assigned() || ' ' || sum(
  pg_stat_get_xact_tuples_inserted(c.oid) + pg_stat_get_xact_tuples_updated(c.oid)
  + pg_stat_get_xact_tuples_deleted(c.oid))
from pg_locks l join pg_class c on c.oid = l.relation
where txid_current_if_assigned() is not null and l.pid = pg_backend_pid() and l.mode = 'RowExclusiveLock'
  and c.relkind = 'r' and c.relpersistence <> 't'
"""
_CHANGE_LEVEL: Final = "savepoint tessera; set transaction isolation level read uncommitted"
_UNDO: Final = "rollback to savepoint tessera; release savepoint tessera"
_OUTCOME: Final = (
    "select (select txid_status({1:d}) from pg_database where oid = {0:d} and datname = current_database())"
)


class Psycopg(Observer):
    """Observes a connection of psycopg. Subclasses adapt it to the other drivers."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._transaction = ""
        self._rows = 0
        self._has_queried = False

    def in_transaction(self) -> bool:
        """Return True if a transaction is open, even if it has failed or is running a statement."""
        return _IDLE < self._status() <= _IN_FAILED_TRANSACTION

    async def start(self) -> None:
        """Read the transaction's id and the number of rows that it has changed."""
        self._has_queried = False
        await self._read_progress()

    async def finish(self) -> Write | None:
        """Return a write if the open transaction has changed further rows."""
        before = {self._transaction: self._rows}
        await self._read_progress()
        found = self._transaction
        if self._rows <= before.get(found, 0):
            return None
        return Write(lambda: self.in_transaction() and self._transaction == found, transaction=found)

    async def was_aborted(self, transaction: str) -> bool:
        """Return True if the transaction belongs to this database, and was rolled back."""
        return await self._ask(_OUTCOME.format(*map(int, transaction.split(":")))) == "aborted"

    async def _read_progress(self) -> None:
        progress = None
        if self._status() == _IN_TRANSACTION and not self._is_pipelined():
            self._has_queried = self._has_queried or not await self._awaits_first_query()
            progress = await self._ask(_PROGRESS) if self._has_queried else None
        self._transaction, _, rows = (progress or "").partition(" ")
        self._rows = int(rows or 0)

    async def _awaits_first_query(self) -> bool:
        """Return True if nothing is written yet, and a query would fix the isolation level or the snapshot.

        The server reveals that only in its reason for refusing another level, and it logs the refusal.
        """
        if await self._value("show transaction_isolation") == "read committed" and not self._is_explicit():
            return False
        return "subtransaction" in await self._refusal()

    async def _refusal(self) -> str:
        with self._connection.lock:  # no other statement may run in the savepoint
            try:
                return str(self._send(_CHANGE_LEVEL)[-1].error_message)
            finally:
                self._send(_UNDO)

    def _send(self, sql: str) -> Any:
        """Bypass the cursors, which follow a rollback with `deallocate`. That counts as a query."""
        from psycopg.generators import execute

        self._connection.pgconn.send_query(sql.encode())
        return self._connection.wait(execute(self._connection.pgconn))

    async def _ask(self, query: str) -> str | None:
        """Return a query's value, and leave the application's transaction as it was, even after an error."""
        if self._is_pipelined() or self._status() not in (_IDLE, _IN_TRANSACTION):
            return None
        if self._status() == _IDLE:
            try:
                return await self._value(query)
            finally:
                await self._end_implicit_transaction()
        await self._execute("savepoint tessera")
        try:
            return await self._value(query)
        except BaseException:
            await self._execute("rollback to savepoint tessera")
            raise
        finally:
            await self._execute("release savepoint tessera")

    def _is_explicit(self) -> bool:
        """Return True if the transaction may have begun without a statement of the application."""
        has_block = getattr(self._connection, "_num_transactions", 0)  # psycopg's `transaction()`
        return not self.begins_lazily and bool(has_block or getattr(self._connection, "autocommit", True))

    def _is_pipelined(self) -> bool:
        return bool(getattr(getattr(self._connection, "info", None), "pipeline_status", False))

    def _status(self) -> int:
        return int(self._connection.info.transaction_status)

    async def _execute(self, sql: str) -> Any:
        return self._connection.execute(sql, prepare=False)

    async def _value(self, query: str) -> str | None:
        value = (await self._execute(query)).pgresult.get_value(0, 0)  # whatever the row factory is
        return None if value is None else str(value, "ascii")

    async def _end_implicit_transaction(self) -> None:
        self._connection.rollback()


class AsyncPsycopg(Psycopg):
    """Observes an async connection of psycopg."""

    is_async = True

    async def _refusal(self) -> str:
        async with self._connection.lock:
            try:
                return str((await self._send(_CHANGE_LEVEL))[-1].error_message)
            finally:
                await self._send(_UNDO)

    async def _execute(self, sql: str) -> Any:
        return await self._connection.execute(sql, prepare=False)

    async def _end_implicit_transaction(self) -> None:
        await self._connection.rollback()


class _OtherDriver(Psycopg):
    async def _refusal(self) -> str:
        try:
            await self._execute(_CHANGE_LEVEL)
        except Exception as refusal:
            return str(refusal)
        finally:
            await self._execute(_UNDO)
        return ""


class Psycopg2(_OtherDriver):
    """Observes a connection of psycopg2."""

    async def _execute(self, sql: str) -> Any:
        cursor = sys.modules["psycopg2.extensions"].cursor(self._connection)
        cursor.execute(sql)
        return cursor

    async def _value(self, query: str) -> Any:
        return (await self._execute(query)).fetchone()[0]


class Asyncpg(_OtherDriver):
    """Observes a connection of asyncpg."""

    is_async = True

    def _status(self) -> int:
        with suppress(Exception):  # a connection that has returned to its pool rejects every call
            if not self._connection.is_closed() and self._connection.is_in_transaction():
                return _IN_TRANSACTION
        return _IDLE

    async def _execute(self, sql: str) -> Any:
        return await self._connection.execute(sql)

    async def _value(self, query: str) -> Any:
        return await self._connection.fetchval(query)

    async def _end_implicit_transaction(self) -> None:
        """Do nothing, because asyncpg begins none."""
