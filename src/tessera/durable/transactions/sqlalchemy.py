"""Observe SQLAlchemy's sessions: their connections, and the changes that they have not flushed.

Asking a session for its connection would acquire one. So importing this module adds listeners, which follow
the transactions that handlers begin.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any, Final
from weakref import WeakKeyDictionary

from sqlalchemy import Engine, event, inspect
from sqlalchemy.orm import Session

from tessera.durable.transactions.libraries import observer_of
from tessera.durable.transactions.writes import Observer, Write
from tessera.worker import activity


@dataclass
class _Transaction:
    """A session's outermost transaction. `may_persist` is True once any of its writes may be permanent."""

    drivers: dict[int, Observer] = field(default_factory=dict)
    is_open: bool = True
    may_persist: bool = False


_transactions: Final[WeakKeyDictionary[Session, _Transaction]] = WeakKeyDictionary()


class OrmSession(Observer):
    """Observes a `Session` or an `AsyncSession`."""

    def __init__(self, session: Any) -> None:
        self._given = session
        self._session = getattr(session, "sync_session", session)
        self.is_async = self._session is not session
        self._objects: set[object] = set()
        self._edits: set[object] = set()

    async def start(self) -> None:
        """Note the state before the step runs."""
        self._objects = self._added_and_deleted()
        self._edits = self._edited()
        for driver in self._drivers():
            await driver.start()

    async def finish(self) -> Write | None:
        """Return what the step has left uncommitted, whether or not it is flushed."""
        if not self._session.in_transaction():
            return None
        transaction = _transactions.setdefault(self._session, _Transaction())
        objects = self._added_and_deleted()
        edits = self._edited()
        has_flushed_others = bool(self._objects - objects or self._edits - edits)
        pending = Write(lambda: transaction.is_open)
        if objects - self._objects:
            is_joined = not isinstance(self._session.bind, Engine | None)  # the connection's owner decides
            transaction.may_persist |= is_joined
            return replace(pending, is_lost=lambda: not (transaction.is_open or transaction.may_persist))
        for driver in self._drivers():
            if write := await driver.finish():
                return replace(write, is_open=pending.is_open, is_certain=not has_flushed_others)
        return pending if edits - self._edits else None  # a replay may repeat an assignment

    async def was_aborted(self, transaction: str) -> bool:
        """Ask the server, without beginning a transaction in the session."""
        if drivers := self._drivers():
            return any([await driver.was_aborted(transaction) for driver in drivers])
        if self.is_async:
            async with self._given.bind.connect() as connection:
                return await _observer(connection.sync_connection).was_aborted(transaction)
        with self._session.get_bind().connect() as connection:
            return await _observer(connection).was_aborted(transaction)

    def _drivers(self) -> list[Observer]:
        transaction = _transactions.get(self._session)
        return list(transaction.drivers.values()) if transaction else []

    def _added_and_deleted(self) -> set[object]:
        return {inspect(each) for each in (*self._session.new, *self._session.deleted)}

    def _edited(self) -> set[object]:
        states = map(inspect, self._session.dirty)
        return {(state, each.key) for state in states for each in state.attrs if each.history.has_changes()}


def _observer(connection: Any) -> Observer:
    observer = observer_of(connection.connection.driver_connection)
    observer.begins_lazily = True
    return observer


def _note_connection(session: Session, transaction: Any, connection: Any) -> None:
    if activity.current.get():
        drivers = _transactions.setdefault(session, _Transaction()).drivers
        drivers.setdefault(id(connection), _observer(connection))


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


event.listen(Session, "after_begin", _note_connection)
event.listen(Session, "after_commit", _note_commit)
event.listen(Session, "after_flush", _note_flush)
event.listen(Session, "after_transaction_end", _note_end)
