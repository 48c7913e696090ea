"""Observe SQLAlchemy's sessions: their connections, and the changes that they have not flushed.

Asking a session for its connection would acquire one. So importing this module adds listeners, which follow
the transactions that handlers begin, and their statements.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Final
from weakref import WeakKeyDictionary

from sqlalchemy import Engine, NullPool, QueuePool, event, inspect, util
from sqlalchemy.orm import Session

from tessera.durable.transactions import postgres, statements
from tessera.durable.transactions.libraries import Wrapper
from tessera.durable.transactions.writes import Observer, Write
from tessera.worker import activity


@dataclass
class _Transaction:
    """A session's outermost transaction. `may_persist` is True once any of its writes may be permanent."""

    drivers: dict[int, Observer] = field(default_factory=dict)
    is_open: bool = True
    may_persist: bool = False


_transactions: Final[WeakKeyDictionary[Session, _Transaction]] = WeakKeyDictionary()


class CoreConnection(Wrapper):
    """Observes a `Connection`."""

    def __init__(self, connection: Any) -> None:
        super().__init__(lambda: _driver_of(connection))
        self._engine = connection.engine
        self.is_async = connection.dialect.is_async

    async def was_aborted(self, transaction: str) -> bool:
        """Ask the engine's server."""
        return await _was_aborted(self._engine, transaction)


class OrmSession(Observer):
    """Observes a `Session` or an `AsyncSession`."""

    def __init__(self, session: Any) -> None:
        self._given = session
        self._session = getattr(session, "sync_session", session)
        self.is_async = self._session is not session
        self._objects: set[object] = set()
        self._edits: set[object] = set()

    def drivers(self) -> list[object]:
        """Return the drivers' connections in the session's transaction."""
        return [driver for each in self._connections() for driver in each.drivers()]

    def has_flushed_others(self) -> bool:
        """Return True if changes that were pending before the step no longer are."""
        return bool(self._objects - self._added_and_deleted() or self._edits - self._edited())

    def start(self) -> None:
        """Note the state before the step runs."""
        self._objects = self._added_and_deleted()
        self._edits = self._edited()
        for driver in self._connections():
            driver.start()

    async def finish(self) -> Write | None:
        """Return what the step has left uncommitted, whether or not it is flushed."""
        if not self._session.in_transaction():
            return None
        transaction = _transactions.setdefault(self._session, _Transaction())
        pending = Write(lambda: transaction.is_open)
        if self._added_and_deleted() - self._objects:
            is_joined = not isinstance(self._session.bind, Engine | None)  # the connection's owner decides
            transaction.may_persist |= is_joined
            return replace(pending, is_lost=lambda: not (transaction.is_open or transaction.may_persist))
        for driver in self._connections():
            if write := await driver.finish():
                return replace(write, is_open=pending.is_open, is_certain=not self.has_flushed_others())
        return pending if self._edited() - self._edits else None  # a replay may repeat an assignment

    async def was_aborted(self, transaction: str) -> bool:
        """Ask the server, without beginning a transaction in the session."""
        if drivers := self._connections():
            return any([await driver.was_aborted(transaction) for driver in drivers])
        return await _was_aborted(self._session.get_bind().engine, transaction)

    def _connections(self) -> list[Observer]:
        transaction = _transactions.get(self._session)
        return list(transaction.drivers.values()) if transaction else []

    def _added_and_deleted(self) -> set[object]:
        return {inspect(each) for each in (*self._session.new, *self._session.deleted)}

    def _edited(self) -> set[object]:
        states = map(inspect, self._session.dirty)
        return {(state, each.key) for state in states for each in state.attrs if each.history.has_changes()}


def _driver_of(connection: Any) -> object:
    with suppress(Exception):  # another thread may be closing it
        if not (connection.closed or connection.invalidated):
            return connection.connection.driver_connection
    return None


async def _was_aborted(engine: Engine, transaction: str) -> bool:
    """Ask on a new connection, outside the engine's pool. Other kinds of pools share their connections."""
    if engine.dialect.name != "postgresql" or not isinstance(engine.pool, QueuePool | NullPool):
        return False

    def ask() -> bool:
        pool = engine.pool.recreate()
        try:
            return postgres.was_aborted(pool.connect(), transaction)
        finally:
            pool.dispose()

    return await util.greenlet_spawn(ask) if engine.dialect.is_async else ask()


def _before_statement(cursor: object, sql: str, *arguments: Any) -> None:
    context = arguments[-1]
    if context is None or context.dialect.name != "postgresql":
        return
    driver = _driver_of(context.root_connection)
    if driver and statements.is_followed(driver):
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
        drivers = _transactions.setdefault(session, _Transaction()).drivers
        drivers.setdefault(id(connection), CoreConnection(connection))


def _note_commit(session: Session) -> None:
    if found := _transactions.get(session):
        found.may_persist = True


def _note_flush(session: Session, context: object) -> None:
    if found := _transactions.get(session):  # the engine may commit each statement
        are_open = [driver.in_transaction() for driver in found.drivers.values()]
        found.may_persist |= not (are_open and all(are_open))


def _note_end(session: Session, transaction: Any) -> None:
    if transaction.parent is None and (found := _transactions.pop(session, None)):
        found.is_open = False


event.listen(Engine, "do_execute", _before_statement)
event.listen(Engine, "do_execute_no_params", _before_statement)
event.listen(Engine, "do_executemany", _before_statement)
event.listen(Engine, "after_cursor_execute", _after_statement, named=True)
event.listen(Session, "after_begin", _note_connection)
event.listen(Session, "after_commit", _note_commit)
event.listen(Session, "after_flush", _note_flush)
event.listen(Session, "after_transaction_end", _note_end)
