"""Combine what a step's statements and the state of a connection show."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final
from weakref import WeakValueDictionary

from tessera.durable.history.calls import Call
from tessera.durable.transactions import postgres
from tessera.durable.transactions.observers import observer_of
from tessera.durable.transactions.statements import Listener
from tessera.worker.reports import log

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
                if any(each.is_certain for each in writes) or (writes and postgres.may_have_written(driver)):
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
