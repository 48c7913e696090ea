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
_OUTCOME: Final = (
    "select (select txid_status({1:d}) from pg_database where oid = {0:d} and datname = current_database())"
)


class Psycopg(Observer):
    """Observes a connection of psycopg. Subclasses adapt it to the other drivers."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._transaction = ""
        self._rows = 0

    def in_transaction(self) -> bool:
        """Return True if a transaction is open, even if it has failed or is running a statement."""
        return _IDLE < self._status() <= _IN_FAILED_TRANSACTION

    async def start(self) -> None:
        """Read the transaction's id and the number of rows that it has changed."""
        progress = await self._ask(_PROGRESS) if self._status() == _IN_TRANSACTION else None
        self._transaction, _, rows = (progress or "").partition(" ")
        self._rows = int(rows or 0)

    async def finish(self) -> Write | None:
        """Return a write if the open transaction has changed further rows."""
        before = {self._transaction: self._rows}
        await self.start()
        found = self._transaction
        if self._rows <= before.get(found, 0):
            return None
        return Write(lambda: self.in_transaction() and self._transaction == found, transaction=found)

    async def was_aborted(self, transaction: str) -> bool:
        """Return True if the transaction belongs to this database, and was rolled back."""
        return await self._ask(_OUTCOME.format(*map(int, transaction.split(":")))) == "aborted"

    async def _ask(self, query: str) -> str | None:
        """Return a query's value, and leave the application's transaction as it was, even after an error."""
        is_pipelined = getattr(getattr(self._connection, "info", None), "pipeline_status", False)
        if is_pipelined or self._status() not in (_IDLE, _IN_TRANSACTION):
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

    async def _execute(self, sql: str) -> Any:
        return await self._connection.execute(sql, prepare=False)

    async def _end_implicit_transaction(self) -> None:
        await self._connection.rollback()


class Psycopg2(Psycopg):
    """Observes a connection of psycopg2."""

    async def _execute(self, sql: str) -> Any:
        cursor = sys.modules["psycopg2.extensions"].cursor(self._connection)
        cursor.execute(sql)
        return cursor

    async def _value(self, query: str) -> Any:
        return (await self._execute(query)).fetchone()[0]


class Asyncpg(Psycopg):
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
