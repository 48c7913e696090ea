"""Find the connections on which a step may leave a write uncommitted."""

from __future__ import annotations

import sys
from collections.abc import Coroutine, Iterable
from contextlib import suppress
from importlib import import_module
from typing import Any, TypeVar, cast

from tessera.durable.inputs.lifetimes import Lifetimes
from tessera.durable.inputs.snapshot import Snapshot
from tessera.durable.running.interception import interceptor
from tessera.durable.transactions.observers import connections_in
from tessera.durable.transactions.watches import Watch
from tessera.worker import django_db

T = TypeVar("T")


class Transactions:
    """The application's transactions in one run. Create it in the function's thread, before that starts."""

    def __init__(self) -> None:
        self._outside = _module("django").depths() if django_db.is_in_use() else {}
        self._in_test: dict[int, tuple[object, bool]] = {}  # by id: True if a test's transaction is around it
        add_listeners()

    def watches(self, inputs: Iterable[Snapshot], lifetimes: Lifetimes, *, is_async: bool) -> list[Watch]:
        """Return the watches of the connections that a step with these inputs may write to."""
        found = _module("django").in_transaction(self._outside) if django_db.is_in_use() else []
        watches = dict.fromkeys(map(Watch.of, found))
        with suppress(Exception):  # looking at an arbitrary object can raise anything
            for connection in connections_in(inputs, lifetimes.package):
                watch = Watch.of(connection)
                if not (interceptor.get() and self._is_wrapped(connection, watch, lifetimes)):
                    watches[watch] = None
        return [each for each in watches if is_async or not each.observer.is_async]

    def _is_wrapped(self, connection: object, watch: Watch, lifetimes: Lifetimes) -> bool:
        """Return True if a test seems to run the task inside its transaction on a connection."""
        key = id(connection)
        if key not in self._in_test:
            observer = watch.observer
            is_wrapped = observer.is_joined() or (observer.in_transaction() and key in lifetimes.all_older)
            self._in_test[key] = connection, is_wrapped
        return self._in_test[key][1]


def add_listeners() -> None:
    """Observe SQLAlchemy if it is loaded. Call this early: adding a listener can disturb a running one."""
    if "sqlalchemy.orm" in sys.modules:
        with suppress(ImportError):  # before version 2
            _module("sqlalchemy")


def immediately(coroutine: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return cast(T, stop.value)
    raise AssertionError("a synchronous driver has suspended")


def _module(name: str) -> Any:
    return import_module(f"{__package__}.{name}")
