"""Let tasks, which run in other threads, work in the transaction of a Django `TestCase`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from tessera.worker import django_db

_enabled_blocks: list[None] = []  # one item for each open `with enabled()` block


@contextmanager
def enabled() -> Iterator[None]:
    """Share connections in this block. Other tests may rely on their tasks' commits and `on_commit` hooks."""
    _enabled_blocks.append(None)
    try:
        yield
    finally:
        _enabled_blocks.pop()


def in_transaction() -> list[Any]:
    """Return this thread's connections that are inside `atomic`."""
    if not (_enabled_blocks and django_db.is_in_use()):
        return []
    from django.db import connections

    return [connection for connection in connections.all(initialized_only=True) if connection.in_atomic_block]


async def in_transaction_async() -> list[Any]:
    """Return the connections inside `atomic` of the thread in which an async test's queries run."""
    if not (_enabled_blocks and django_db.is_in_use()):
        return []
    from asgiref.sync import sync_to_async

    return await sync_to_async(in_transaction)()


@contextmanager
def shared(found: list[Any]) -> Iterator[None]:
    """Give these connections to all threads, as `LiveServerTestCase` does for its server."""
    if not found:
        yield
        return
    from unittest.mock import patch

    from django.db.utils import ConnectionHandler

    by_alias = {each.alias: each for each in found}
    own_connection = ConnectionHandler.__getitem__

    def connection_of(handler: Any, alias: str) -> Any:
        return by_alias.get(alias) or own_connection(handler, alias)

    with ExitStack() as stack:
        for connection in found:
            connection.inc_thread_sharing()
            stack.callback(connection.dec_thread_sharing)
            stack.enter_context(patch.object(connection, "close", lambda: None))  # it would roll back
        stack.enter_context(patch.object(ConnectionHandler, "__getitem__", connection_of))
        yield
