"""Observe the connections of PostgreSQL's drivers, without sending anything on them."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import Any

from tessera.durable.transactions import postgres, statements
from tessera.durable.transactions.observer import Observer


class Driver(Observer):
    """Observes a connection whose statements are reported from elsewhere."""

    compares_state = False

    def __init__(self, connection: Any) -> None:
        self._connection = connection

    def drivers(self) -> list[object]:
        """Return the connection."""
        return [self._connection]

    def in_transaction(self) -> bool:
        """Return True if a transaction is open, even if it has failed or is running a statement."""
        return statements.in_transaction(self._connection)


class Psycopg2(Driver):
    """Observes only the status, because psycopg2 has no hook."""

    compares_state = True

    async def finish(self) -> bool:
        """Ask the server about an open transaction that can write."""
        may_write = self.in_transaction() and not self._connection.readonly
        return may_write and postgres.may_have_written(self._connection)


class Asyncpg(Driver):
    """Observes asyncpg through its query logger."""

    is_async = True
    _has_logged = False

    def start(self) -> None:
        """Add the logger, which asyncpg has had since version 0.29."""
        if hasattr(self._connection, "add_query_logger"):
            self._connection.add_query_logger(self._log)

    async def finish(self) -> bool:
        """Suspect a step that has logged nothing, because the log omits copies and prepared statements."""
        if not self.in_transaction():
            return False
        await asyncio.sleep(0)  # loggers are called in the loop's next iteration
        return not self._has_logged

    def stop(self) -> None:
        """Remove the logger."""
        self._connection.remove_query_logger(self._log)

    def _log(self, record: Any) -> None:
        self._has_logged |= bool(statements.listeners(self._connection))
        statements.note_statement(self._connection, "" if record.exception else record.query)


class Psycopg(Driver):
    """Observes psycopg through `wait`, which runs every operation under the connection's lock."""

    def __init__(self, connection: Any) -> None:
        super().__init__(connection)
        kind: Any = type(connection)
        _wrap_wait(kind)


@cache
def _wrap_wait(kind: Any) -> None:
    original = kind.wait

    def wait(connection: Any, gen: Any, *args: Any, **kwargs: Any) -> Any:
        with _noting(connection, gen):
            return original(connection, gen, *args, **kwargs)

    async def wait_async(connection: Any, gen: Any, *args: Any, **kwargs: Any) -> Any:
        with _noting(connection, gen):
            return await original(connection, gen, *args, **kwargs)

    kind.wait = wait_async if inspect.iscoroutinefunction(original) else wait


@contextmanager
def _noting(connection: Any, operation: Any) -> Iterator[None]:
    is_readable = statements.is_followed(connection) and inspect.isgenerator(operation)
    is_readable = is_readable and "fetch" not in operation.__name__  # a stream waits for every row
    cursor = inspect.getgeneratorlocals(operation).get("self") if is_readable else None
    yield
    if is_readable:
        sql = getattr(getattr(cursor, "_query", None), "query", b"")
        statements.note_statement(connection, sql.decode(errors="replace"))
