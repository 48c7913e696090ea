"""Attribute the statements that libraries report to steps, and follow them until their transaction ends."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Final, NamedTuple
from weakref import WeakValueDictionary

from tessera.durable.transactions import sql_text
from tessera.durable.transactions.observer import Observer
from tessera.worker import activity

_OPEN_STATUSES: Final = (1, 2, 3)  # of libpq: active, in a transaction, in a failed transaction
_END: Final = re.compile(r"(commit|end|rollback|abort)\b")
_current: Final[ContextVar[tuple[Listener, ...]]] = ContextVar("tessera_listeners", default=())
_running: Final[set[Listener]] = set()
_ledgers: Final[WeakValueDictionary[int, Ledger]] = WeakValueDictionary()  # by the id of the driver


def in_transaction(driver: Any) -> bool:
    """Return True if a driver's connection to PostgreSQL has a transaction. This sends nothing."""
    with suppress(Exception):  # one that has returned to its pool may reject every call
        if hasattr(driver, "is_in_transaction"):
            return bool(driver.is_in_transaction()) and not driver.is_closed()
        return driver.info.transaction_status in _OPEN_STATUSES
    return False


class Write(NamedTuple):
    """A statement of a step. `is_certain` is False if it may be no write, or not the step's."""

    is_open: Callable[[], bool]
    is_certain: bool


class Ledger:
    """The steps' writes in the open transaction of one connection. `pending` has a mark for each."""

    def __init__(self, driver: object) -> None:
        self._driver = driver
        self.pending: frozenset[object] = frozenset()
        self._savepoints: dict[str, frozenset[object]] = {}

    @staticmethod
    def of(driver: object) -> Ledger:
        """Return a connection's ledger, which lives as long as its writes."""
        return _ledgers.setdefault(id(driver), Ledger(driver))

    def add(self) -> Callable[[], bool]:
        """Add a write. Return a function that returns True while it is pending."""
        mark = object()
        self.pending |= {mark}
        return lambda: mark in self.pending and in_transaction(self._driver)

    def follow(self, statement: str) -> None:
        """Drop the writes that a statement of the application has committed or undone."""
        if statement.startswith("savepoint"):
            self._savepoints[statement.split()[-1]] = self.pending
        elif _END.match(statement):
            self.pending &= self._savepoints.get(statement.split()[-1], frozenset())


class Listener:
    """Collects the writes of the step in whose context it is created."""

    def __init__(self, observers: list[Observer]) -> None:
        self._observers = observers
        self._writes: dict[int, list[Write]] = {}
        _current.set((*filter(_running.__contains__, _current.get()), self))
        _running.add(self)

    def close(self) -> None:
        """Stop listening, and let go of the connections."""
        _running.discard(self)
        self._observers = []
        self._writes = {}

    def listens_to(self, driver: object) -> bool:
        """Return True if the step has this connection. Any thread may ask."""
        with suppress(Exception):  # the step's thread may be closing one
            return any(driver in each.drivers() for each in self._observers)
        return False

    def writes_on(self, driver: object) -> list[Write]:
        """Return the step's pending writes on a connection."""
        return [each for each in self._writes.get(id(driver), ()) if each.is_open()]

    def add(self, driver: object, *, is_certain: bool) -> None:
        """Note a write, unless an earlier one proves as much."""
        known = self.writes_on(driver)
        if all(each.is_certain < is_certain for each in known):
            self._writes[id(driver)] = [*known, Write(Ledger.of(driver).add(), is_certain)]


def listeners(driver: object, *, of_any_step: bool = False) -> list[Listener]:
    """Return the listeners to a connection, by default those of the steps that the caller is in."""
    found = _running.copy() if of_any_step else _current.get()
    return [each for each in found if each.listens_to(driver)]


def is_followed(driver: object) -> bool:
    """Return True if a connection's statements may matter."""
    return bool(_running) or id(driver) in _ledgers


def note_status(driver: object) -> None:
    """Drop a connection's writes if their transaction has ended."""
    if (ledger := _ledgers.get(id(driver))) and not in_transaction(driver):
        ledger.pending = frozenset()


def note_statement(driver: object, sql: str) -> None:
    """Judge statements that have succeeded by their text."""
    is_anonymous = activity.current.get() is None  # perhaps a thread that a step has started
    found = listeners(driver, of_any_step=is_anonymous)
    for statement in sql_text._split_sql(sql) if found or id(driver) in _ledgers else ():
        Ledger.of(driver).follow(statement)
        for listener in found if sql_text.may_write(statement) else ():
            listener.add(driver, is_certain=sql_text.is_write(statement) and not is_anonymous)
    note_status(driver)
