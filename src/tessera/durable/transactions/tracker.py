"""Find the connections on which a step may leave a write uncommitted, and watch them.

Such a write would be lost: a crash rolls it back, and a replay does not repeat a recorded step. A `Watch`
follows one connection through the steps that use it, with the `Observer` for its library.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Collection, Coroutine, Iterator
from contextlib import contextmanager, suppress
from importlib import import_module
from typing import Any, Final, TypeVar, cast
from weakref import WeakValueDictionary

from tessera.durable.history.calls import Call
from tessera.durable.inputs.objects import Lifetimes
from tessera.durable.inputs.snapshot import Snapshot
from tessera.durable.running.interception import interceptor
from tessera.durable.transactions import postgres
from tessera.durable.transactions.global_connections import GlobalConnections
from tessera.durable.transactions.observers import candidates_in, connection_of, observer_of
from tessera.durable.transactions.postgres import Listener
from tessera.worker import django_db
from tessera.worker.reports import log

T = TypeVar("T")


class Transactions:
    """The application's transactions in one run. Create it in the function's thread, before that starts."""

    def __init__(self) -> None:
        self._outside = _module("django").depths() if django_db.is_in_use() else {}
        self._in_test: dict[int, tuple[object, bool]] = {}  # by id: True if a test's transaction is around it
        self._globals = GlobalConnections()
        add_listeners()

    def watches(
        self, function: object, inputs: Collection[Snapshot], lifetimes: Lifetimes, *, is_async: bool
    ) -> list[Watch]:
        """Return the watches of the connections that a step with this function and inputs may write to."""
        django_connections = _module("django").in_transaction(self._outside) if django_db.is_in_use() else []
        watches = dict.fromkeys(map(Watch.of, django_connections))
        candidates: list[object] = []
        with suppress(Exception):  # looking at an arbitrary object can raise anything
            candidates += candidates_in(inputs, lifetimes.package)
            candidates += self._globals.candidates(function, lifetimes.package)
        for candidate in candidates:
            with suppress(Exception):  # it may be closed
                connection = connection_of(candidate)
                watch = Watch.of(connection)
                if not (interceptor.get() and self._is_wrapped(connection, watch, lifetimes)):
                    watches[watch] = None
        return [watch for watch in watches if is_async or not watch.observer.is_async]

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


_watches: Final[WeakValueDictionary[int, Watch]] = WeakValueDictionary()  # by the connection's id


class Watch:
    """Observes a connection before the first of its overlapping steps, and after the last."""

    def __init__(self, connection: object) -> None:
        self._connection = connection  # keeps its id in use
        self.observer = observer_of(connection)
        self._steps: set[object] = set()
        self._suspects: list[Call] = []  # they ended while a write was pending, which may be another's
        self._run: object = None  # to which all those steps belong, if the state before them is known
        self._lock = threading.Lock()

    @staticmethod
    def of(connection: object) -> Watch:
        """Return a step's watch for a connection or a session."""
        watch = _watches.get(id(connection)) or Watch(connection)
        return _watches.setdefault(id(connection), watch) if watch.observer.compares_state else watch

    def enter(self, step: object, run: object) -> None:
        """Note that a step of a run is about to start."""
        with self._lock, _logging_errors():
            self._steps.add(step)
            if len(self._steps) == 1:
                self._run = None
                self._suspects = []
                self.observer.start()
                self._run = run
            elif self._run is not run:
                self._run = None

    async def finish(self, step: Call, listener: Listener) -> list[Call]:
        """Return the steps that have left a write uncommitted, if this one has."""
        with self._lock:
            self._steps.discard(step)
            is_last = not self._steps
        with _logging_errors():
            is_pending = self._run and await self.observer.finish()  # asyncpg logs meanwhile
            for driver in self.observer.drivers():
                writes = listener.writes_on(driver)
                if any(write.is_certain for write in writes) or (
                    writes and postgres.may_have_written(driver)
                ):
                    return [step]
            if is_pending:
                self._suspects.append(step)
                return self._suspects if is_last else []
        return []

    def leave(self, step: object) -> None:
        """Note that a step has ended in any way."""
        self._steps.discard(step)
        with _logging_errors():
            self.observer.stop()


@contextmanager
def _logging_errors() -> Iterator[None]:
    try:
        yield
    except Exception as error:  # the application will meet a broken connection by itself
        log.debug("could not inspect the application's transaction: %r", error)
