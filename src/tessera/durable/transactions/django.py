"""Observe Django's connections, which a step uses without receiving them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from django.db import connections

from tessera.durable.running.interception import interceptor
from tessera.durable.transactions.libraries import observer_of
from tessera.durable.transactions.writes import Observer, Write


def depths() -> dict[Any, int]:
    """Return the number of open `atomic` blocks on each of this thread's connections."""
    found = connections.all(initialized_only=interceptor.get() is None)  # a test may share its own
    return {each: each.in_atomic_block + len(each.savepoint_ids) for each in found}


def in_transaction(outside: Mapping[Any, int]) -> list[Any]:
    """Return the connections that do not commit each statement. Blocks `outside` the task are a test's."""
    return [
        each
        for each, depth in depths().items()
        if depth > outside.get(each, 0) or not (depth or _has_autocommit(each))
    ]


def on_postgres() -> list[Any]:
    """Return this thread's connections to PostgreSQL, open or not."""
    return [each for each in connections.all() if each.vendor == "postgresql"]


def _has_autocommit(connection: Any) -> bool:
    return bool(connection.autocommit if connection.connection else connection.settings_dict["AUTOCOMMIT"])


class DjangoConnection(Observer):
    """Observes the driver's connection, which Django may replace or return to its pool."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._driver = None
        self._observer = Observer()

    async def start(self) -> None:
        """Note the state before the step runs."""
        await self._current().start()

    async def finish(self) -> Write | None:
        """Return what the step has left uncommitted."""
        write = await self._current().finish()
        if write is None:
            return None
        driver = self._driver
        return replace(write, is_open=lambda: self._connection.connection is driver and write.is_open())

    async def was_aborted(self, transaction: str) -> bool:
        """Ask the server, on a connection that is released again if it had to be opened."""
        with self._connection.temporary_connection():
            return await self._current().was_aborted(transaction)

    def _current(self) -> Observer:
        if self._driver is not self._connection.connection:
            self._driver = self._connection.connection
            self._observer = observer_of(self._driver)
        return self._observer
