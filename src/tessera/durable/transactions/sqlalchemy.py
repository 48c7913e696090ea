"""Observe SQLAlchemy's sessions: their connections, and the changes that they have not flushed.

This is part of the check that a step leaves no database write uncommitted; see `tracker.py`.

Asking a session for its connection would acquire one. So importing this module adds listeners, which follow
the transactions that handlers begin, and their statements.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final
from weakref import WeakKeyDictionary

from sqlalchemy import Engine, event, inspect
from sqlalchemy.orm import Session

from tessera.durable.inputs.traits import columns_of
from tessera.durable.transactions import postgres
from tessera.durable.transactions.observers import Observer, Wrapper
from tessera.worker import activity

# The observers of the connections in each session's outermost transaction, by id.
_connections: Final[WeakKeyDictionary[Session, dict[int, Observer]]] = WeakKeyDictionary()


class CoreConnection(Wrapper):
    """Observes a `Connection`."""

    def __init__(self, connection: Any) -> None:
        super().__init__(lambda: _driver_of(connection))
        self._connection = connection
        self.is_async = connection.dialect.is_async

    def in_transaction(self) -> bool:
        """Return True if a transaction has begun, even if the driver has sent nothing yet."""
        return bool(self._connection.in_transaction())


class OrmSession(Observer):
    """Observes a `Session` or an `AsyncSession`."""

    def __init__(self, session: Any) -> None:
        self._session = getattr(session, "sync_session", session)
        self.is_async = self._session is not session
        self._objects: set[object] = set()
        self._edits: set[object] = set()

    def drivers(self) -> list[object]:
        """Return the drivers' connections in the session's transaction."""
        return [driver for connection in self._connections() for driver in connection.drivers()]

    def is_joined(self) -> bool:
        """Return True if the session is bound to a connection, whose owner decides what is committed."""
        return not isinstance(self._session.bind, Engine | None)

    def in_transaction(self) -> bool:
        """Return True if the session has a transaction."""
        return bool(self._session.in_transaction())

    def start(self) -> None:
        """Note the state before the step runs."""
        self._objects = self._added_and_deleted()
        self._edits = self._edited()
        for driver in self._connections():
            driver.start()

    async def finish(self) -> bool:
        """Return True if the step has left a write uncommitted, whether or not it is flushed."""
        if not self.in_transaction():
            return False
        is_unflushed = self._added_and_deleted() - self._objects or self._edited() - self._edits
        return bool(is_unflushed) or any([await connection.finish() for connection in self._connections()])

    def _connections(self) -> list[Observer]:
        return list(_connections.get(self._session, {}).values())

    def _added_and_deleted(self) -> set[object]:
        return {inspect(row) for row in (*self._session.new, *self._session.deleted)}

    def _edited(self) -> set[object]:
        states = map(inspect, self._session.dirty)
        return {
            (state, attribute.key)
            for state in states
            for attribute in state.attrs
            if attribute.history.has_changes()
        }


def _driver_of(connection: Any) -> object:
    with suppress(Exception):  # another thread may be closing it
        if not (connection.closed or connection.invalidated):
            return connection.connection.driver_connection
    return None


def _before_statement(cursor: object, sql: str, *arguments: Any) -> None:
    context = arguments[-1]  # the three `do_execute` events differ, but each passes the context last
    if context is None or context.dialect.name != "postgresql":
        return
    driver = _driver_of(context.root_connection)
    if driver and postgres.is_followed(driver):
        context.tessera_after = postgres.before_statement(context.root_connection.connection, driver, sql)


def _after_statement(context: Any, **_: object) -> None:
    if context and (after := vars(context).pop("tessera_after", None)):
        try:
            after()
        except BaseException as error:  # SQLAlchemy 2.0 would let a bulk insert's aborted transaction commit
            context.root_connection.invalidate(error)
            raise


def _note_connection(session: Session, transaction: Any, connection: Any) -> None:
    if activity.current.get():
        _connections.setdefault(session, {}).setdefault(id(connection), CoreConnection(connection))


def _note_commit(session: Session) -> None:
    if activity.current.get():
        for row in session.identity_map.values():
            columns_of(row)  # remembers the values, which are about to be cleared


def _note_end(session: Session, transaction: Any) -> None:
    if transaction.parent is None:
        _connections.pop(session, None)


event.listen(Engine, "do_execute", _before_statement)
event.listen(Engine, "do_execute_no_params", _before_statement)
event.listen(Engine, "do_executemany", _before_statement)
event.listen(Engine, "after_cursor_execute", _after_statement, named=True)
event.listen(Session, "after_begin", _note_connection)
event.listen(Session, "after_commit", _note_commit)
event.listen(Session, "after_transaction_end", _note_end)
