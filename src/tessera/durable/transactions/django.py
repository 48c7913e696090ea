"""Observe Django's connections, which a step uses without receiving them.

This is part of the check that a step leaves no database write uncommitted; see `tracker.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from django.db import connections

from tessera.durable.running.interception import interceptor
from tessera.durable.transactions import postgres
from tessera.durable.transactions.observers import Wrapper


def depths() -> dict[Any, int]:
    """Return the number of open `atomic` blocks on each of this thread's connections."""
    thread_connections = connections.all(
        initialized_only=interceptor.get() is None
    )  # a test may share its own
    return {
        connection: connection.in_atomic_block + len(connection.savepoint_ids)
        for connection in thread_connections
    }


def in_transaction(outside: Mapping[Any, int]) -> list[Any]:
    """Return the connections that do not commit each statement. Blocks `outside` the task are a test's."""
    return [
        connection
        for connection, depth in depths().items()
        if depth > outside.get(connection, 0) or not (depth or _has_autocommit(connection))
    ]


def _has_autocommit(connection: Any) -> bool:
    return bool(connection.autocommit if connection.connection else connection.settings_dict["AUTOCOMMIT"])


class DjangoConnection(Wrapper):
    """Observes a connection through an execute wrapper."""

    def __init__(self, connection: Any) -> None:
        super().__init__(lambda: connection.connection)
        if connection.vendor == "postgresql" and _execute not in connection.execute_wrappers:
            connection.execute_wrappers.insert(0, _execute)  # Django removes temporary wrappers from the end


def _execute(execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: Any) -> Any:
    connection = context["connection"]
    driver = connection.connection
    has_no_rows = many and isinstance(params, list | tuple | None) and not params
    if connection.needs_rollback or has_no_rows:  # nothing will be sent
        return execute(sql, params, many, context)
    with connection.wrap_database_errors:
        text = sql.as_string(driver) if hasattr(sql, "as_string") else str(sql)
        after_statement = postgres.before_statement(driver, driver, text)
        result = execute(sql, params, many, context)
        after_statement()
    return result
