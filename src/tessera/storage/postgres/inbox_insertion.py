"""Inserts rows into the store's inbox on an application's own connection.

Why: docs/decisions/postgres.md#applications-enqueue-through-an-inbox
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final

import psycopg

from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.storage.port import CommitSummary
from tessera.storage.postgres.notifications import encoded
from tessera.storage.postgres.rows import InboxAddress

# It has one text parameter, because drivers differ in how they pass other types. It returns a row only in
# the right store. A copy of the database has the same store id, so the database's name is compared too.
_INSERT: Final = """
with given as (
  select g.* from json_to_record(cast(cast({parameter} as text) as json))
    g (database text, store_id text, channel text, notice text, entries json)
  where g.database = current_database()
    and g.store_id = (select words from {schema}.meta where name = 'store_id')),
inserted as (
  insert into {schema}.inbox (task_id, payload, key_id, created_at)
  select e.* from given,
    json_to_recordset(given.entries) e (task_id text, payload text, key_id text, created_at bigint))
select cast(pg_notify(channel, notice) as text) from given"""
_ACCEPTED: Final = (
    "connection: expected a psycopg connection, a SQLAlchemy session or connection, or django.db.connection"
)


class InboxInsertion:
    """A statement that adds tasks to the inbox, and notifies workers if its transaction commits."""

    def __init__(
        self, address: InboxAddress, channel: str, rows: Sequence[Mapping[str, Any]], queues: frozenset[str]
    ) -> None:
        self._address = address
        notice = encoded(CommitSummary(ready=queues), node="")
        store = dict(database=address.database, store_id=address.store_id)
        self._given = json_text(dict(store, channel=channel, notice=notice, entries=rows))

    def run(self, connection: Any) -> None:
        """Run the statement on a synchronous connection, without committing."""
        if _is_async(connection):
            raise TypeError("connection: it is asynchronous, so use enqueue_async or enqueue_many_async")
        with self._explaining():
            if _is_sqlalchemy(connection):
                row = connection.execute(self._for_sqlalchemy()).first()
            else:
                is_psycopg = isinstance(connection, psycopg.Connection)  # its own cursors may expect `$1`
                with psycopg.Cursor(connection) if is_psycopg else connection.cursor() as cursor:
                    cursor.execute(self._for_cursors(), [self._given])
                    row = cursor.fetchone()
        self._check(row)

    async def run_async(self, connection: Any) -> None:
        """Run the statement on an asynchronous connection, without committing."""
        if not _is_async(connection):
            raise TypeError("connection: it is synchronous, so call enqueue or enqueue_many in its thread")
        with self._explaining():
            if _is_sqlalchemy(connection):
                result = await connection.execute(self._for_sqlalchemy())
                row = result.first()
            else:
                async with psycopg.AsyncCursor(connection) as cursor:
                    await cursor.execute(self._for_cursors(), [self._given])
                    row = await cursor.fetchone()
        self._check(row)

    def _for_cursors(self) -> str:
        return _INSERT.format(schema=self._address.schema.replace("%", "%%"), parameter="%s")

    def _for_sqlalchemy(self) -> Any:
        from sqlalchemy import text

        sql = _INSERT.format(schema=self._address.schema.replace(":", r"\:"), parameter=":given")
        return text(sql).bindparams(given=self._given)

    @contextmanager
    def _explaining(self) -> Iterator[None]:
        """Add advice to a driver's error. Its type stays, because applications retry by type."""
        try:
            yield
        except Exception as error:
            database = self._address.database
            schema = self._address.schema
            error.add_note(
                f"To enqueue a task, `connection` must be in the PostgreSQL database {database}, "
                f"with a role that may insert into {schema}.inbox and read {schema}.meta."
            )
            raise

    def _check(self, row: object) -> None:
        if row is None:
            raise InvalidRequest(
                f"connection: it does not see the app's store, which is in the database "
                f"{self._address.database}: use that database, and call app.setup() before the transaction"
            )


def _is_sqlalchemy(connection: object) -> bool:
    return any(each.__module__.startswith("sqlalchemy.") for each in type(connection).__mro__)


def _is_async(connection: Any) -> bool:
    """Return True for an asynchronous connection. Raise `TypeError` for a pool or anything else."""
    method = "execute" if _is_sqlalchemy(connection) else "cursor"
    if not (hasattr(connection, method) and hasattr(connection, "commit")):
        raise TypeError(f"{_ACCEPTED}, not {type(connection).__name__}")
    return inspect.iscoroutinefunction(connection.commit)
