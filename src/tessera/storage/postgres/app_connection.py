"""Runs statements on an application's own connection, whichever library it comes from."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

import psycopg
from psycopg.rows import tuple_row

from tessera.storage.app_connections import Endpoint, Query, Reply, is_sqlalchemy
from tessera.storage.postgres.dsn import DEFAULT_PORT

PARAMETER: Final = "$1"


def run_query(connection: Any, query: Query) -> Reply:
    """Run a statement on a synchronous connection, without committing."""
    with _advising(query):
        if is_sqlalchemy(connection):
            statement = _for_sqlalchemy(query)
            value = connection.execute(statement).scalar()
            if hasattr(connection, "get_bind"):  # a session
                connection = connection.connection(bind_arguments={"clause": statement})
            url = connection.engine.url
            named = Endpoint(url.host, url.port or DEFAULT_PORT, url.database) if url.host else None
            return Reply(value, _endpoint(connection.connection.driver_connection) or named)
        if isinstance(connection, psycopg.Connection):  # its own cursors may expect `$1`
            with psycopg.Cursor(connection, row_factory=tuple_row) as cursor:
                cursor.execute(_for_cursors(query), [query.given], prepare=False)
                return Reply(_value(cursor.fetchone()), _endpoint(connection))
        with connection.cursor() as cursor:
            cursor.execute(_for_cursors(query), [query.given])
            return Reply(_value(cursor.fetchone()), _endpoint(getattr(cursor, "connection", None)))


async def run_query_async(connection: Any, query: Query) -> Reply:
    """Run a statement on an asynchronous connection, without committing."""
    if is_sqlalchemy(connection):
        unscoped = connection() if callable(connection) else connection
        return await unscoped.run_sync(run_query, query)
    with _advising(query):
        async with psycopg.AsyncCursor(connection, row_factory=tuple_row) as cursor:
            await cursor.execute(_for_cursors(query), [query.given], prepare=False)
            return Reply(_value(await cursor.fetchone()), _endpoint(connection))


def _for_cursors(query: Query) -> str:
    return query.sql.replace("%", "%%").replace(PARAMETER, "%s", 1)


def _for_sqlalchemy(query: Query) -> Any:
    from sqlalchemy import text

    return text(query.sql.replace(":", r"\:").replace(PARAMETER, ":given", 1)).bindparams(given=query.given)


def _value(row: Any) -> str | None:
    if row is None:
        return None
    (value,) = row.values() if isinstance(row, dict) else row
    return value.decode() if isinstance(value, bytes) else value  # bytes in the encoding SQL_ASCII


def _endpoint(driver: Any) -> Endpoint | None:
    """Return where a driver's connection leads, or None if it does not show that."""
    with suppress(AttributeError):
        return Endpoint(driver.info.host, int(driver.info.port), driver.info.dbname)
    with suppress(AttributeError, TypeError, ValueError):  # asyncpg has no public interface for this
        host, port = driver._addr.split("/.s.PGSQL.") if isinstance(driver._addr, str) else driver._addr
        return Endpoint(host, int(port), driver._params.database)
    return None


@contextmanager
def _advising(query: Query) -> Iterator[None]:
    """Add advice to a driver's error. Its type stays, because applications retry by type."""
    try:
        yield
    except Exception as error:
        error.add_note(query.advice)
        raise
